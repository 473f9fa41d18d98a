"""Shortens the lease of the fence, for which a worker waits after each lost response and each interrupted run."""

from unittest.mock import patch

from replace_etcd.kubernetes.record import fence

DIVISOR = 10


def short_lease():
    """Return a patch. A short lease protects less: an earlier attempt's request may be in flight when it ends."""
    return patch.multiple(
        fence, LEASE=fence.LEASE / DIVISOR, LEFT_FOR_A_CHANGE=fence.LEFT_FOR_A_CHANGE / DIVISOR
    )
