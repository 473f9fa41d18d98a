"""Compares samples of the keys of members whose database is too large for a hash, by reads that block no client.

A difference is certain, because every read names its revision. An agreement proves only what was read, and says so.
"""

import re
from collections import defaultdict
from collections.abc import AsyncGenerator, Iterable, Mapping
from contextlib import aclosing, suppress
from functools import partial

from replace_etcd.etcd.client import EtcdClient, Place
from replace_etcd.etcd.etcdctl import MemberStatus, answer_of
from replace_etcd.etcd.histories import EMPTY_REVISION, shown_key
from replace_etcd.etcd.key_reads import Compacted, KeyPage, Readers, Version
from replace_etcd.etcd.running_member import printable_prefix
from replace_etcd.kubernetes.cluster import POD
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.shapes.pod_template import usable_memory
from replace_etcd.models.errors import NotSent, NotYet
from replace_etcd.models.in_words import counted, size_in_words
from replace_etcd.models.large_database import DataComparison, Difference
from replace_etcd.runs.step import reporting
from replace_etcd.runtime.gather import gather

MOST_KEYS = 8
"""The most keys in one answer."""
LIMIT_FOR_EACH_VALUE = 200 * 2**20
"""The container's memory limit that each value of an answer needs. `etcdctl` runs there, and may take a tenth.

A value's size is not known beforehand. A value of 1.5 MiB takes about 20 MiB in `etcdctl` and etcd together.
"""
LIMIT_FOR_A_WATCH = 2**30
"""The memory limit that a watch needs. Unlike a range, it also gets the writes that arrive while `etcdctl` starts."""
ANSWER_BYTES = 2**20
"""With large values, an answer has fewer keys, to stay near this size."""
FURTHER_RANGES = 3
MOST_DELETIONS = 1000
"""One revision can delete any number of keys, and a watch would load an event for each of them."""
COUNT_TRIES = 5
LOG_LINES = 3000
Compaction = tuple[int, int]
"""The revision of a compaction, and that of the compaction before. Hashes are comparable only if both are equal."""
_NUMBER = re.compile(r'"([a-z-]+)": ?(-?\d+)')


async def compare_sample(
    etcd: EtcdClient, place: Place, statuses: Mapping[str, MemberStatus]
) -> DataComparison:
    """Compare the voters that have given these statuses, by pod. Raises if a member does not answer."""
    limits = await gather(*(_memory_limit_of(etcd, place, pod) for pod in statuses))
    sample = _Sample(etcd, place, statuses, min(limits))
    with reporting(f"comparing a sample of the data of {', '.join(statuses)}"):
        async with aclosing(sample.findings()) as findings:
            async for difference in findings:
                if difference:
                    return DataComparison(frozenset(statuses), difference)
    return DataComparison(frozenset(statuses), agreement=sample.agreement(), has_history=sample.has_history)


async def _memory_limit_of(etcd: EtcdClient, place: Place, name: str) -> float:
    pod = await etcd.tools.cluster.get(POD, name, place.user_cluster) or Pod()
    return usable_memory(pod, place.container)


async def compare_logged_hashes(
    etcd: EtcdClient, place: Place, statuses: Mapping[str, MemberStatus]
) -> tuple[int, Difference | None]:
    """Return the newest revision whose compaction hash is in every member's log, or 0, and the difference in that hash.

    Members of different releases are not compared, because they may hash different rows.
    """

    async def logged_by(pod: str) -> dict[Compaction, int]:
        read = partial(etcd.tools.cluster.read_log, place.user_cluster, pod, place.container, lines=LOG_LINES)
        return logged_hashes((await answer_of(read)).value or "")

    if len({status.version for status in statuses.values()}) > 1:
        return 0, None
    hashes = dict(zip(statuses, await gather(*map(logged_by, statuses)), strict=True))
    compaction = last_common_compaction(hashes.values())
    if compaction is None:
        return 0, None
    revision, _ = compaction
    numbers = {pod: logged[compaction] for pod, logged in hashes.items()}
    return revision, of_numbers("the hash logged at a compaction", numbers, revision)


class _Sample:
    def __init__(
        self, etcd: EtcdClient, place: Place, statuses: Mapping[str, MemberStatus], memory: float
    ) -> None:
        self._memory = memory
        self._etcd = etcd
        self._place = place
        self._statuses = statuses
        self._readers = Readers(etcd, place, [*statuses])
        self._keys = set[bytes]()
        self._count = 0
        self._newest_revisions = 0
        self._hashed_until = 0
        self.has_history = True

    async def findings(self) -> AsyncGenerator[Difference | None]:
        """Yield each test's difference, or None. Stop at a difference: the later reads are cheap only on equal data."""
        earlier = {pod: status.revision for pod, status in self._statuses.items()}
        for _ in range(COUNT_TRIES):
            later = await self._readers.revisions()
            yield of_revisions(earlier, later)
            if min(later.values()) >= max(earlier.values()):
                break
            earlier = later  # a member has diverged, but the interval of a slow member has hidden the gap
        else:
            raise NotYet(f"the revisions differ: {', '.join(f'{at} in {pod}' for pod, at in later.items())}")

        revision, pages = await self._count_keys()
        self._count = _count_in(pages)
        yield of_numbers("the number of keys", {pod: page.count for pod, page in pages.items()}, revision)
        yield self._compare_range(pages, revision)

        if recent := await self._first_range_before(revision):
            since, pages = recent
            yield self._compare_range(pages, since)
            watched = revision - since
            deleted = _count_in(pages) - self._count
            if watched > 1 and deleted <= MOST_DELETIONS and self._memory >= LIMIT_FOR_A_WATCH:
                yield await self._compare_newest_writes(watched - 1)

        for start in self._further_starts():
            if self._readers.room_for_values > self._readers.largest_value:
                yield await self._compare_from(start)

        self._hashed_until, difference = await compare_logged_hashes(self._etcd, self._place, self._statuses)
        yield difference

    def agreement(self) -> str:
        """Describe what was compared and found equal."""
        keys = f"{len(self._keys):,} of {self._count:,} keys"
        if len(self._keys) > self._count:  # some were deleted, or created since
            keys = counted(len(self._keys), "key")
        if revisions := self._newest_revisions:
            keys += (
                f" (with the last {revisions} revisions)" if revisions > 1 else " (with the last revision)"
            )
        if self._readers.has_left_out_values:
            keys += " (some without their values, which were too large to fetch)"
        parts = ["the revision", "the number of keys", keys]
        if self._hashed_until:
            parts.append(f"the hash logged at the compaction of revision {self._hashed_until}")
        size = size_in_words(max(status.db_size for status in self._statuses.values()))
        return f"equal in a sample of the {size}: {', '.join(parts[:-1])} and {parts[-1]}"

    @property
    def _limit(self) -> int:
        """The number of keys, or of revisions, for one answer."""
        size = max(status.db_size_in_use or status.db_size for status in self._statuses.values())
        by_average_size = ANSWER_BYTES * self._count / max(size, 1)
        by_largest_value = ANSWER_BYTES / max(self._readers.largest_value, 1)
        return max(
            1, int(min(MOST_KEYS, by_average_size, by_largest_value, self._memory / LIMIT_FOR_EACH_VALUE))
        )

    async def _count_keys(self) -> tuple[int, dict[str, KeyPage]]:
        for _ in range(COUNT_TRIES):
            revision = self._readers.revision
            try:
                return revision, await self._readers.range("", 1, revision)
            except Compacted:
                await self._readers.revisions()
        raise Compacted(f"etcd has compacted {COUNT_TRIES} revisions in a row before their keys were counted")

    async def _first_range_before(self, revision: int) -> tuple[int, dict[str, KeyPage]] | None:
        """Read the first keys as they were before the newest writes. Their count shows what those writes deleted."""
        # With such large values only the first key fits, and its value has been compared already.
        is_repeat = self._readers.largest_value > ANSWER_BYTES / 2
        for since in dict.fromkeys([revision - self._limit - 1, revision - 2, revision - 1]):
            if since >= EMPTY_REVISION:
                with suppress(Compacted):
                    return since, await self._readers.range("", self._limit, since, with_values=not is_repeat)
        self.has_history = False
        return None

    async def _compare_newest_writes(self, revisions: int) -> Difference | None:
        """Compare the events, if every member gives them.

        The watch begins one revision early, because a compaction at its first revision drops events without an error.
        """
        last = self._readers.revision
        since = last - revisions
        answers = await answer_of(partial(self._readers.writes_since, since))
        if isinstance(answers.error, NotSent):
            raise answers.error
        if answers.value is None:  # the agreement then names no revisions
            return None
        versions = {
            pod: [version for version in page.versions if since < version.revision <= last]
            for pod, page in answers.value.items()
        }
        self._keys.update(version.key for events in versions.values() for version in events)
        self._newest_revisions = revisions
        return of_versions(versions, last)

    def _further_starts(self) -> list[str]:
        """Return a few directories of the keys seen so far as starts of ranges, as etcd cannot pick a random key."""
        directories = sorted({printable_prefix(key[: key.rfind(b"/") + 1]) for key in self._keys})
        if self.has_history:  # the first directory was the first range
            del directories[:1]
        return directories[:: max(1, len(directories) // FURTHER_RANGES)][:FURTHER_RANGES]

    async def _compare_from(self, start: str) -> Difference | None:
        revision = self._readers.revision
        try:
            return self._compare_range(await self._readers.range(start, self._limit, revision), revision)
        except Compacted:  # that costs only this range
            await self._readers.revisions()
            return None

    def _compare_range(self, pages: Mapping[str, KeyPage], revision: int) -> Difference | None:
        self._keys.update(version.key for page in pages.values() for version in page.versions)
        return of_versions({pod: page.versions for pod, page in pages.items()}, revision)


def _count_in(pages: Mapping[str, KeyPage]) -> int:
    return max(page.count for page in pages.values())


def of_numbers(measure: str, numbers: Mapping[str, int], revision: int) -> Difference | None:
    """Compare one number of each member."""
    if len(set(numbers.values())) == 1:
        return None
    return Difference(measure, {pod: str(number) for pod, number in numbers.items()}, revision)


def of_revisions(earlier: Mapping[str, int], later: Mapping[str, int]) -> Difference | None:
    """Find members that have caught up, and `later` still lack a revision that another member had reported before.

    Each member's `earlier` and `later` revision form an interval. With equal data these overlap, so only a gap counts.
    """
    revisions = dict[str, int]()
    group = list[str]()
    reached = 0
    for pod in sorted(earlier, key=earlier.__getitem__):
        group = [*group, pod] if earlier[pod] <= reached else [pod]
        reached = max(later[name] for name in group)
        revisions |= dict.fromkeys(group, reached)
    if len(set(revisions.values())) == 1:
        return None
    return Difference("the revision", {pod: str(revisions[pod]) for pod in earlier}, reached=revisions)


def of_versions(versions: Mapping[str, Iterable[Version]], revision: int) -> Difference | None:
    """Name the first key that differs. Its variants get numbers, because a digest would betray a short value."""
    by_key: defaultdict[bytes, dict[str, list[Version]]] = defaultdict(lambda: {pod: [] for pod in versions})
    for pod, member_versions in versions.items():
        for version in member_versions:
            by_key[version.key][pod].append(version)
    for key, by_pod in sorted(by_key.items()):
        variants = [*dict.fromkeys(tuple(found) for found in by_pod.values() if found)]
        readings = {
            pod: f"variant {variants.index(tuple(found)) + 1}" if found else "absent"
            for pod, found in by_pod.items()
        }
        if len(set(readings.values())) > 1:
            return Difference(f"the key {shown_key(key)}", readings, revision)
    return None


def logged_hashes(log: str) -> dict[Compaction, int]:
    """Return the hashes that a member has logged at its compactions, as far as they describe its present data.

    A snapshot from the leader replaces that data. A resumed compaction hashes only the rows that were left.
    """
    hashes = dict[Compaction, int]()
    is_resumed = False
    for line in log.splitlines():
        if "restoring mvcc store" in line:
            hashes.clear()
        elif "resume scheduled compaction" in line:
            is_resumed = True
        elif "storing new hash" in line:
            fields = {name: int(number) for name, number in _NUMBER.findall(line)}
            if not is_resumed and fields.keys() >= {"hash", "revision", "compact-revision"}:
                hashes[fields["revision"], fields["compact-revision"]] = fields["hash"]
            is_resumed = False
    return hashes


def last_common_compaction(hashes: Iterable[Mapping[Compaction, int]]) -> Compaction | None:
    """Return the newest compaction at which every member has logged a hash. That hash covers every older key."""
    return max(set.intersection(*map(set, hashes)), default=None)
