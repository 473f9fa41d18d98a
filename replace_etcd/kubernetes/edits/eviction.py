"""Evictions that the API server neither admits nor refuses at first."""

from collections.abc import Awaitable, Callable

from replace_etcd.cluster import Eviction

TRIES = 5


async def evict_until_decided(
    evict: Callable[[], Awaitable[Eviction]], before_retry: Callable[[], Awaitable[None]]
) -> Eviction:
    """Request the eviction, and again while the server does not decide, because the pod changed during the request.

    It answers so for a pod that keeps crashing, and for one that recovers: `before_retry` raises if the pod must not be
    evicted any more.
    """
    eviction = await evict()
    for _ in range(TRIES - 1):
        if not eviction.undecided:
            break
        await before_retry()
        eviction = await evict()
    return eviction
