"""The pause between polls of etcd, which does not announce when a learner has caught up or a voter is healthy.

Each poll runs a command in every member's pod, through the API server. A learner may catch up in seconds or in an hour.
A fixed pause would either delay the fast case, or cause thousands of needless commands per replacement in the slow
case.
"""

SHORTEST_SECONDS, LONGEST_SECONDS = 0.2, 5.0
SHARE = 0.1


def pause_after(waited: float) -> float:
    """Return the seconds until the next poll: a tenth of the time waited so far, but between 0.2 and 5 seconds."""
    return min(max(SHORTEST_SECONDS, SHARE * waited), LONGEST_SECONDS)
