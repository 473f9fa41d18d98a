"""Quorum arithmetic for the worst case of a replacement.

A quorum of n voters is floor(n/2)+1 (https://etcd.io/docs/v3.5/faq/#what-is-failure-tolerance). A newly added voter
always counts as not started, as in cluster-api's `targetEtcdClusterHealthy`.
"""


def quorum(voters: int) -> int:
    """How many voters must answer for a write to be accepted."""
    return voters // 2 + 1


def tolerance(voters: int, healthy: int) -> int:
    """How many more of the healthy voters may fail; negative once the quorum is lost."""
    return healthy - quorum(voters)


def tolerance_while_replacing(voters: int, healthy: int, *, learner: bool) -> int:
    """The lowest failure tolerance during a replacement: after the removal, or after the add and before the start.

    `voters` includes the failed member, `healthy` does not. A learner does not vote, so it does not raise the quorum.
    """
    removed = tolerance(voters - 1, healthy)
    added = tolerance(voters - 1 if learner else voters, healthy)
    return min(removed, added)
