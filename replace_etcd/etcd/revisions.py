"""Finds members that have diverged, by their statuses alone: the same Raft entries have to give the same revision.

A status is not read atomically. etcd 3.4 to 3.7 read the revision, then the committed index, and then the applied
index (`Status` in `v3rpc/maintenance.go`). So the revision of a status may be older than its applied index, and only
these two facts hold while clients write:

- A status's revision includes no entry after the committed index of the same status.
- A status's revision includes every entry up to the applied index of an *earlier* status.
"""

import asyncio
from collections.abc import Sequence

from replace_etcd.etcd.client import EtcdClient, Place
from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.etcd.sample.differences import of_revisions
from replace_etcd.models.errors import NotYet
from replace_etcd.models.hashes import Difference
from replace_etcd.runtime.gather import gather

CATCH_UP_TRIES = 10
CATCH_UP_PAUSE_SECONDS = 0.3


async def compare_revisions(etcd: EtcdClient, place: Place, pods: Sequence[str]) -> Difference | None:
    """Return the difference if a member has applied as much as another, and has a lower revision.

    A member that only lags is awaited; `NotYet` if it does not catch up, or if the members have no common log.
    """
    earlier = dict(zip(pods, await gather(*(etcd.status(place, pod) for pod in pods)), strict=True))
    if len({(status.cluster_id, status.leader_id) for status in earlier.values()}) > 1:
        raise NotYet(f"{', '.join(pods)} do not follow one leader")
    newest = max(status.revision for status in earlier.values())
    committed = max(status.raft_index for status in earlier.values())

    async def after_catching_up(pod: str, status: MemberStatus) -> int:
        for _ in range(CATCH_UP_TRIES):
            if status.revision >= newest:
                return status.revision
            if status.raft_applied_index >= committed:
                return (await etcd.status(place, pod)).revision  # only the next status includes those entries
            await asyncio.sleep(CATCH_UP_PAUSE_SECONDS)
            status = await etcd.status(place, pod)
        raise NotYet(f"{pod} has applied only {status.raft_applied_index} of {committed} Raft entries")

    later = await gather(*(after_catching_up(*pod_and_status) for pod_and_status in earlier.items()))
    first_revisions = {pod: status.revision for pod, status in earlier.items()}
    return of_revisions(first_revisions, dict(zip(pods, later, strict=True)))
