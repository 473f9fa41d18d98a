"""Compares every key of the members, range by range, until they differ or the time is up.

All members read a range at one revision. Each range has its own, recent revision, so a compaction costs only one range.

The hash that each member logs at a compaction covers neither later writes nor later damage. So it proves equality only
if the compaction happens during the comparison, and includes every write that preceded the comparison.
"""

import asyncio
import time
from collections.abc import Mapping
from dataclasses import replace
from functools import partial

from replace_etcd.etcd.client import EtcdClient, Place
from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.etcd.ranges.pages import RangeReader
from replace_etcd.etcd.ranges.walk import Walk
from replace_etcd.etcd.sample import differences
from replace_etcd.etcd.sample.comparison import compare_logged_hashes
from replace_etcd.etcd.sample.reads import Compacted, Readers
from replace_etcd.kubernetes.cluster import POD
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.shapes.container_options import etcd_options
from replace_etcd.kubernetes.shapes.pod_template import usable_memory
from replace_etcd.models.errors import ReplacementError
from replace_etcd.models.hashes import DataComparison, Difference
from replace_etcd.runtime.gather import gather
from replace_etcd.runtime.time_limit import OutOfTime, time_limit
from replace_etcd.runtime.waiting import waiting_for
from replace_etcd.steps.step import reporting

DEFAULT_REQUEST_BYTES = 3 * 2**19
"""etcd's default for `--max-request-bytes`, which limits the size of a value."""
TRIES = 3
"""How often a range is requested if a member does not answer."""
PAUSE_SECONDS = 1.0
SECONDS_BETWEEN_LOGS = 30.0


async def compare_every_key(
    etcd: EtcdClient,
    place: Place,
    statuses: Mapping[str, MemberStatus],
    sample: DataComparison,
    *,
    seconds: float,
) -> DataComparison:
    """Continue after a sample, which has shown that every member has reached the revisions of these statuses."""
    ranges = _Ranges(etcd, place, statuses)
    what = f"the comparison of every key in {place.user_cluster}, for at most {seconds:.0f} s"

    async def progress() -> str:
        return ranges.progress

    try:
        with waiting_for(what, progress), reporting(lambda: f"waiting for {what}: {ranges.progress}"):
            async with time_limit(seconds):
                return await ranges.compare(sample)
    except OutOfTime:
        why = f"only {ranges.progress} were compared in {seconds:.0f} s"
        return replace(sample, why_incomplete=why, is_out_of_time=True)
    except ReplacementError as error:
        said = " ".join(str(error).split())
        return replace(sample, why_incomplete=f"only {ranges.progress} were compared: {said}")


class _Ranges:
    def __init__(self, etcd: EtcdClient, place: Place, statuses: Mapping[str, MemberStatus]) -> None:
        self._etcd = etcd
        self._place = place
        self._statuses = statuses
        self._readers = [RangeReader(etcd, place, pod, status) for pod, status in statuses.items()]
        self._newest_at_start = max(status.revision for status in statuses.values())
        self._revision = self._newest_at_start
        self._count = 0
        self._failures = 0
        self.progress = "0 keys"

    async def compare(self, sample: DataComparison) -> DataComparison:
        """Return the sample's result with the verdict on all keys."""
        logged_hashes = partial(compare_logged_hashes, self._etcd, self._place, self._statuses)
        walk, (hashed_before, _) = await gather(self._walk(), logged_hashes())
        looked_at_logs = time.monotonic()
        while not walk.is_done:
            if difference := await self._compare_next(walk):
                return replace(sample, difference=difference, agreement="")
            if time.monotonic() - looked_at_logs >= SECONDS_BETWEEN_LOGS:
                hashed, difference = await logged_hashes()
                looked_at_logs = time.monotonic()
                if difference:
                    return replace(sample, difference=difference, agreement="")
                if hashed > hashed_before and hashed >= self._newest_at_start:
                    agreement = f"equal in the hash logged at the compaction of revision {hashed}"
                    return replace(sample, agreement=agreement, is_complete=True)
        return replace(sample, agreement=f"equal in every key ({walk.keys_read:,})", is_complete=True)

    async def _walk(self) -> Walk:
        place, cluster = self._place, self._etcd.tools.cluster
        found = await gather(*(cluster.get(POD, name, place.user_cluster) for name in self._statuses))
        pods = [pod or Pod() for pod in found]
        stated = [
            etcd_options(pod.find_container(place.container)).stated("max-request-bytes") for pod in pods
        ]
        return Walk(
            memory=min(usable_memory(pod, place.container) for pod in pods),
            database=max(status.db_size_in_use or status.db_size for status in self._statuses.values()),
            largest_value=max([DEFAULT_REQUEST_BYTES, *(int(size) for size in stated if size.isdecimal())]),
        )

    async def _compare_next(self, walk: Walk) -> Difference | None:
        """Compare the next range and move past it. After a compaction or an error, the range remains the next one."""
        try:
            difference = await self._compare_range(walk)
        except Compacted:
            revisions = await Readers(self._etcd, self._place, [*self._statuses]).revisions()
            self._revision = max(self._revision, min(revisions.values()))
            return None
        except ReplacementError:
            self._failures += 1
            if self._failures == TRIES:
                raise
            await asyncio.sleep(PAUSE_SECONDS)
            return None
        self._failures = 0
        return difference

    async def _compare_range(self, walk: Walk) -> Difference | None:
        keys, revision = walk.range, self._revision
        pages = await gather(*(reader.page(keys, revision) for reader in self._readers))
        counts = {pod: page.count for pod, page in zip(self._statuses, pages, strict=True)}
        if len({page.digest for page in pages}) > 1:
            versions = await gather(*(reader.versions(keys, revision) for reader in self._readers))
            by_pod = dict(zip(self._statuses, versions, strict=True))
            if difference := differences.of_versions(by_pod, revision):
                return difference
        if difference := differences.of_numbers("the number of keys in a range", counts, revision):
            return difference
        self._count = self._count or pages[0].count
        self._revision = min(page.revision for page in pages)
        walk.advance(pages[0])
        self.progress = f"{walk.keys_read:,} of {max(self._count, walk.keys_read):,} keys"
        return None
