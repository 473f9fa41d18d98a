"""Retries an eviction that the API server has neither admitted nor refused."""

from collections.abc import Awaitable, Callable

from replace_etcd.cluster import Eviction

TRIES = 5


async def evict_until_decided(
    evict: Callable[[], Awaitable[Eviction]], before_retry: Callable[[], Awaitable[None]]
) -> Eviction:
    """Request an eviction, and repeat it while the server cannot decide because the pod changed during the request.

    This happens with a crash-looping pod, but also with a pod that is recovering. `before_retry` therefore raises if
    the pod must no longer be evicted.
    """
    eviction = await evict()
    for _ in range(TRIES - 1):
        if not eviction.undecided:
            break
        await before_retry()
        eviction = await evict()
    return eviction
