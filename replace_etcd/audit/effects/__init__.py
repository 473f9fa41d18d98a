"""What the steps of a run have done to each object, from their results and from the plan's target. No I/O.

The effects are not parsed from summaries or notes, whose wording may change.
"""
