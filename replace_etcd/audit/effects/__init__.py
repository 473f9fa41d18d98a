"""What the steps of a run have done to each object, from their results and from the plan's target. No I/O.

No summary and no note is read, so the runs of every release give the same answers.
"""
