"""The stages of the preflight. Each observes, passes the values to the checks, and returns a frozen result.

Which objects are worth reading depends on earlier verdicts, so only a stage alternates between reading and judging.
"""
