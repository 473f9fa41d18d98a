"""Compares the data of serving members, to detect a corrupt survivor before it is copied.

A hash covers everything, but its member applies no write meanwhile. So the members take turns, and a database that is
too large for a short hash is compared by a sample (docs/concepts/checks.md#the-comparison-of-the-members).
"""

import asyncio
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress

from replace_etcd.cluster import CommandResult
from replace_etcd.errors import HashWithheld, NotYet
from replace_etcd.etcd.client import EtcdClient, Place, may_be_hashed, output_of
from replace_etcd.etcd.command_results import error_message
from replace_etcd.etcd.etcdctl import MemberStatus, parse_hash
from replace_etcd.etcd.sample.comparison import compare_sample
from replace_etcd.models.failure import Failure
from replace_etcd.models.hashes import DataComparison, Difference, HashKv
from replace_etcd.step import reporting

NEWEST_HASH = ["endpoint", "hashkv", "-w", "json"]
HASH_SECONDS = 30.0
HASH_TRIES = 20
HASH_PAUSE_SECONDS = 0.3
CONFIRM_SECONDS = 1.0


async def compare_data(
    etcd: EtcdClient, place: Place, statuses: Mapping[str, MemberStatus]
) -> DataComparison:
    """Compare the voters that have given these statuses, by pod; `NotYet` if they cannot be compared now."""
    if all(map(may_be_hashed, statuses.values())):
        with suppress(HashWithheld):  # a database has just grown, or the alarm CORRUPT has just ended
            return await compare_hashes(etcd, place, [*statuses])
    return await compare_sample(etcd, place, statuses)


async def compare_hashes(etcd: EtcdClient, place: Place, pods: Sequence[str]) -> DataComparison:
    """Compare all the data. A difference is read twice, because a compaction makes hashes differ for a moment."""
    hashes = await read_hashes(etcd, place, pods)
    if _difference_of(hashes):
        await asyncio.sleep(CONFIRM_SECONDS)
        hashes = await read_hashes(etcd, place, pods)
    return comparison_of(hashes)


def comparison_of(hashes: dict[str, HashKv]) -> DataComparison:
    """Return what comparable hashes show."""
    has_history = all(found.compact_revision < found.revision for found in hashes.values())
    return DataComparison(frozenset(hashes), _difference_of(hashes), "equal hashkv", hashes, has_history)


async def read_hashes(etcd: EtcdClient, place: Place, pods: Sequence[str]) -> dict[str, HashKv]:
    """Return the members' hashes at one revision, by pod; `NotYet` if no comparable hashes can be read in time."""
    why = Failure(cause="")
    seconds = HASH_SECONDS + 2 * len(pods) * etcd.seconds_to_read(place)
    began = time.monotonic()
    try:
        async with asyncio.timeout(seconds):
            for _ in range(HASH_TRIES):
                try:
                    return await _hash_in_turn(etcd, place, pods)
                except NotYet as error:
                    why = error.failure
                if time.monotonic() - began > HASH_SECONDS:
                    break
                await asyncio.sleep(HASH_PAUSE_SECONDS)
    except TimeoutError:
        raise NotYet(f"hashkv of {', '.join(pods)} takes more than {seconds:.0f} s") from None
    raise NotYet(why.prefixed(f"hashkv of {', '.join(pods)} could not be compared at one revision"))


async def _hash_in_turn(etcd: EtcdClient, place: Place, pods: Sequence[str]) -> dict[str, HashKv]:
    """Return each pod's hash; `NotYet` at the first that has another revision or compact revision.

    https://etcd.io/docs/v3.5/op-guide/data_corruption/
    """
    hashes = dict[str, HashKv]()

    async def ask(pod: str, question: list[str]) -> CommandResult:
        with reporting(f"hashing the data of {pod}, member {len(hashes) + 1} of {len(pods)}"):
            return await etcd.ask(place, pod, question)

    first, *others = pods
    # Without `--rev`, etcd hashes its newest revision and reports that revision.
    newest = await ask(first, NEWEST_HASH)
    own = hashes[first] = parse_hash(output_of("etcdctl endpoint hashkv", newest))
    question = hash_at_revision_of(newest)
    for pod in others:
        answer = await ask(pod, question)
        if answer.exit_code != 0:
            raise NotYet(pod, said=error_message(answer.stderr))
        other = parse_hash(answer.stdout)
        if other.compact_revision != own.compact_revision:
            raise NotYet(f"{first} is compacted at {own.compact_revision}, {pod} at {other.compact_revision}")
        if question == NEWEST_HASH and other.revision != own.revision:
            raise NotYet(f"{first} is at revision {own.revision}, {pod} at {other.revision}")
        hashes[pod] = other
    return hashes


def hash_at_revision_of(newest: CommandResult) -> list[str]:
    """Return the `etcdctl` arguments that compute a hash at the same revision as the result `newest`.

    `--rev` cannot name the revision of a compaction: older releases refuse it, and newer releases return the hash that
    they stored before that compaction.
    """
    own = parse_hash(newest.stdout)
    if own.compact_revision == own.revision:
        return NEWEST_HASH
    return ["endpoint", "hashkv", f"--rev={own.revision}", "-w", "json"]


def _difference_of(hashes: dict[str, HashKv]) -> Difference | None:
    readings = {pod: f"{found.hash:x}" for pod, found in hashes.items()}
    if len(set(readings.values())) == 1:
        return None
    return Difference("hashkv", readings, next(iter(hashes.values())).revision)
