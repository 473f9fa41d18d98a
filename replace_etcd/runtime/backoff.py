"""The pause between polls of etcd, which announces neither that a learner is in sync nor that a voter is healthy.

Each poll runs a command in every member's pod, through the API server. A learner is in sync after seconds or an hour: a
fixed pause would be too long for one, or cause thousands of needless commands for the other, times every replacement.
"""

from __future__ import annotations

SHORTEST_SECONDS, LONGEST_SECONDS = 0.2, 5.0
SHARE = 0.1


def pause_after(waited: float) -> float:
    """Return the seconds until the next poll: a tenth of the time waited so far, so that the delay is never more."""
    return min(max(SHORTEST_SECONDS, SHARE * waited), LONGEST_SECONDS)
