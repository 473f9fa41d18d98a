"""Compares every key of members whose database is too large for a hash, by reads that block no client.

All members read a range at one revision. Each range has its own, recent revision, so a compaction costs only one range.

The hash that each member logs at a compaction covers neither later writes nor later damage. So it proves equality only
if the compaction happens during the comparison, and includes every write that preceded the comparison.
"""

import asyncio
import base64
import hashlib
import json
import re
import time
from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from replace_etcd.etcd import sample
from replace_etcd.etcd.client import EtcdClient, Place
from replace_etcd.etcd.etcdctl import MemberStatus, error_message, survives_cancelled_txn
from replace_etcd.etcd.key_reads import READ_SECONDS, Compacted, Readers, Version, filtered_by, version_of
from replace_etcd.etcd.running_member import printable_prefix
from replace_etcd.etcd.sample import compare_logged_hashes
from replace_etcd.kubernetes.cluster import POD, ReadOnly
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.shapes.container_options import etcd_options
from replace_etcd.kubernetes.shapes.pod_template import usable_memory
from replace_etcd.models.errors import CommandFailed, NotYet, ReplacementError
from replace_etcd.models.large_database import DataComparison, Difference
from replace_etcd.runs.step import reporting
from replace_etcd.runtime.gather import gather
from replace_etcd.runtime.time_limit import OutOfTime, time_limit
from replace_etcd.runtime.waiting import waiting_for

# Base64 has no brace and no bracket. So each record is one object of the JSON, and "]" ends the last key.
SUMMARIZE = filtered_by(r"""BEGIN { RS = "{"; hash = "sha256sum"; printf "" | hash }
function number(text, name) {
  return match(text, "\"" name "\":[0-9]+") ? substr(text, RSTART + length(name) + 3, RLENGTH - length(name) - 3) : 0
}
substr($0, 1, 7) == "\"key\":\"" {
  item = $0
  if ((end = index(item, "]")) > 0) { rest = substr(item, end); item = substr(item, 1, end) }
  print item | hash
  keys++; size += length(item); last = substr(item, 8, index(item, ",") - 9)
  next
}
!revision { revision = number($0, "revision") }
END {
  close(hash)
  printf "%.0f %.0f %s %s :%s\n", keys, size, number(rest, "count"), revision, last
}""")
"""Replaces the JSON of a range with the text that `_SUMMARY` matches."""
_SUMMARY = re.compile(r"([0-9a-f]{64})\s+-\n(\d+) (\d+) (\d+) ([1-9]\d*) :([A-Za-z0-9+/=]*)\n")
BYTES_PER_CHARACTER = 3 / 4
LONGEST_ARGUMENT = 2000
"""The arguments of an exec are part of a URL, whose length a proxy may limit."""
MEMORY_PER_BYTE = 12
"""How much memory `etcdctl` and etcd need together for each byte of a response. Both run in the member's container."""
ASSUMED_MEMORY = 8 * 2**30
"""Stands in for the memory limit of a container that has no limit, or a higher one."""
USUAL_SHARE = 0.1
"""The share of the memory limit that a read takes if its values are as large as the previous ones."""
WORST_SHARE = 0.5
"""The share of the memory limit that a read takes if each of its values is as large as etcd allows."""
USUAL_BYTES = 8 * 2**20
FEWEST_KEYS = 2
"""A range repeats the last key of the previous range: the key after that has a NUL, which no argument can have."""
MOST_KEYS = 10_000
MOST_COUNTED = 50_000
"""etcd counts all keys up to a range's end, whatever the limit. With distant ends, the time would be quadratic."""
DEFAULT_REQUEST_BYTES = 3 * 2**19
"""etcd's default for `--max-request-bytes`, which limits the size of a value."""
TRIES = 3
"""How often a range is requested if a member does not answer."""
PAUSE_SECONDS = 1.0
SECONDS_BETWEEN_LOGS = 30.0


# Reads one range of keys from one member, and reduces it to a digest.
#
# The digest is computed in the pod if its image has the tools, so that a slow line to the API server carries no value.


class RangeReader:
    """Reads the ranges of one member. The reads are serializable, so they involve no other member."""

    def __init__(self, etcd: EtcdClient, place: Place, pod: str, status: MemberStatus) -> None:
        self._etcd = etcd
        self._place = place
        self._pod = pod
        self._version = status.version

    async def page(self, keys: KeyRange, revision: int) -> Page:
        """Return the digest of a range. Equal digests prove equal data, but different images may digest differently."""
        has_shell = self._place.user_cluster not in self._etcd.tools.without_shell
        output = await self._read(keys, revision, ["sh", "-c", SUMMARIZE, "sh"] if has_shell else [])
        if summary := _SUMMARY.fullmatch(output):
            number, characters, count, newest = map(int, summary.group(2, 3, 4, 5))
            digest, last_key = summary[1], base64.b64decode(summary[6])
        else:
            response = self._parsed(output)
            versions = _versions_in(response)
            number, characters = len(versions), len(output)
            count, newest = response.get("count", 0), response["header"]["revision"]
            digest = hashlib.sha256(repr(versions).encode()).hexdigest()
            last_key = versions[-1].key if versions else b""
        if number != min(keys.limit, count):
            raise NotYet(f"{self._pod} has returned {number} keys of a range that has {count}")
        return Page(digest, number, last_key, int(characters * BYTES_PER_CHARACTER), count, newest)

    async def versions(self, keys: KeyRange, revision: int) -> list[Version]:
        """Return each key of a range with its own digest. The values cross the network for that."""
        return _versions_in(self._parsed(await self._read(keys, revision, [])))

    async def _read(self, keys: KeyRange, revision: int, shell: list[str]) -> str:
        """Return the output. An error never quotes the output, because it contains values."""
        question, stdin = self._request(keys, revision)
        answer = await self._etcd.run(
            self._place,
            self._pod,
            [question[0], "-w", "json", *question[1:]],
            seconds=READ_SECONDS,
            wrap=lambda words: ReadOnly([*shell, *words], stdin=stdin),
        )
        if "has been compacted" in answer.stderr:
            raise Compacted(f"{self._pod} has compacted the revision")
        if answer.exit_code:
            raise CommandFailed(
                f"etcdctl get for {self._pod}", answer.exit_code, error_message(answer.stderr)
            )
        return answer.stdout

    def _request(self, keys: KeyRange, revision: int) -> tuple[list[str], bytes]:
        """Return the arguments and the input of `etcdctl`. An argument is text, but a transaction can name any key."""
        get = ["get", "--consistency=s", f"--rev={revision}", f"--limit={keys.limit}"]
        get += ["--"] if keys.end else ["--from-key", "--"]
        bounds = [keys.start, keys.end] if keys.end else [keys.start]
        if all(printable_prefix(key[:LONGEST_ARGUMENT]).encode() == key for key in bounds):
            return [*get, *(key.decode() for key in bounds)], b""
        if not survives_cancelled_txn(self._version):
            raise NotYet(f"binary or very long keys need a transaction, which can crash etcd {self._version}")
        quoted = ['"' + "".join(rf"\x{byte:02x}" for byte in key) + '"' for key in bounds]
        return ["txn"], f"\n{' '.join([*get, *quoted])}\n\n\n".encode()

    def _parsed(self, output: str) -> Any:
        try:
            response = json.loads(output)
        except ValueError:
            raise NotYet(f"the response of {self._pod} to a range of keys is incomplete") from None
        if "responses" not in response:
            return response
        (of_range,) = response["responses"][0]["Response"].values()  # the field's name depends on the release
        return of_range | {"header": response["header"]}


def _versions_in(response: Any) -> list[Version]:
    return [version_of(item) for item in response.get("kvs") or []]


@dataclass(frozen=True)
class KeyRange:
    """At most `limit` keys from `start` on, and before `end`. An empty `end` is the end of the keyspace."""

    start: bytes
    end: bytes
    limit: int


@dataclass(frozen=True)
class Page:
    """What one member has in a range, without the values."""

    digest: str
    keys: int
    last_key: bytes
    size: int
    """The bytes of the keys and values in the response."""
    count: int
    """The number of keys in the range, without its limit."""
    revision: int
    """The member's newest revision."""


def prefix_end(prefix: bytes) -> bytes:
    """Return the first key after all keys with this prefix; empty if there is no such key."""
    stem = prefix.rstrip(b"\xff")
    return stem and stem[:-1] + bytes([stem[-1] + 1])


class Walk:
    """A position in the keyspace. Each range ends with the keys of one prefix, whose length adapts to their number."""

    def __init__(self, *, memory: float, database: int, largest_value: int) -> None:
        """All sizes are in bytes: the lowest memory limit, the data in use, and the largest value that etcd accepts."""
        affordable = min(memory, ASSUMED_MEMORY) / MEMORY_PER_BYTE
        self._usual_bytes = min(USUAL_BYTES, affordable * USUAL_SHARE)
        # etcd cannot limit a response by its size, and does not tell a value's size without loading the value.
        worst_bytes = affordable * WORST_SHARE
        self._most_keys = MOST_KEYS if database <= worst_bytes else worst_bytes / largest_value
        self._start = self._prefix = b""
        self._limit = FEWEST_KEYS
        self.keys_read = 0
        self.is_done = False

    @property
    def range(self) -> KeyRange:
        """The range to read next."""
        return KeyRange(self._start, prefix_end(self._prefix), self._limit)

    def advance(self, page: Page) -> None:
        """Move past the page that `range` has returned."""
        if page.keys:
            by_size = self._usual_bytes * page.keys / page.size
            self._limit = max(FEWEST_KEYS, int(min(4 * self._limit, by_size, self._most_keys, MOST_KEYS)))
        if page.count > page.keys:
            self.keys_read += page.keys - 1
            self._start = page.last_key
            if page.count > MOST_COUNTED:
                self._prefix = page.last_key[: len(self._prefix) + 1]
        else:
            self.keys_read += page.keys
            self._start = prefix_end(self._prefix)
            self._prefix = self._start[:-1]
            self.is_done = not self._start


# Compares every key of the members, range by range, until they differ or the time is up.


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
            if difference := sample.of_versions(by_pod, revision):
                return difference
        if difference := sample.of_numbers("the number of keys in a range", counts, revision):
            return difference
        self._count = self._count or pages[0].count
        self._revision = min(page.revision for page in pages)
        walk.advance(pages[0])
        self.progress = f"{walk.keys_read:,} of {max(self._count, walk.keys_read):,} keys"
        return None
