"""Compares the members' keys and values by hash: the only way to detect a corrupt survivor before it is copied."""

import asyncio
from collections.abc import Iterable, Sequence

from replace_etcd.cluster import CommandResult
from replace_etcd.errors import NotYet
from replace_etcd.etcd.client import EtcdClient, Place, output_of
from replace_etcd.etcd.command_results import error_message
from replace_etcd.etcd.etcdctl import HashKv, parse_hash
from replace_etcd.models.failure import Failure
from replace_etcd.runtime.gather import gather
from replace_etcd.step import reporting

NEWEST_HASH = ["endpoint", "hashkv", "-w", "json"]
HASH_SECONDS = 30.0
HASH_TRIES = 20
HASH_PAUSE_SECONDS = 0.3


def hashing(pods: Iterable[str]) -> str:
    """Return a step's report while these members compute their hashes."""
    return f"hashing the data of {', '.join(pods)}"


async def hash_difference(etcd: EtcdClient, place: Place, pods: Sequence[str]) -> str:
    """Describe how the members' `hashkv` differ; empty if they are equal, `NotYet` if they cannot be compared."""
    return difference_of(await read_hashes(etcd, place, pods))


async def read_hashes(etcd: EtcdClient, place: Place, pods: Sequence[str]) -> dict[str, HashKv]:
    """Return the members' hashes at one revision, by pod; `NotYet` if no comparable hashes can be read in time."""
    why = Failure(cause="")
    seconds = HASH_SECONDS + 2 * etcd.seconds_to_read(place)  # the first member, and then the others
    try:
        async with asyncio.timeout(seconds):
            for _ in range(HASH_TRIES):
                try:
                    with reporting(hashing(pods)):
                        return await _comparable_hashes(etcd, place, pods)
                except NotYet as error:
                    why = error.failure
                await asyncio.sleep(HASH_PAUSE_SECONDS)
    except TimeoutError:
        raise NotYet(f"hashkv of {', '.join(pods)} takes more than {seconds:.0f} s") from None
    raise NotYet(why.prefixed(f"hashkv of {', '.join(pods)} could not be compared at one revision"))


async def _comparable_hashes(etcd: EtcdClient, place: Place, pods: Sequence[str]) -> dict[str, HashKv]:
    """Return the hashes by pod; `NotYet` unless they have the same revision and compact revision.

    https://etcd.io/docs/v3.5/op-guide/data_corruption/
    """
    first, *others = pods
    # Without `--rev`, etcd hashes its newest revision and reports that revision, so the first member is hashed only
    # once.
    newest = await etcd.ask(place, first, NEWEST_HASH)
    own = parse_hash(output_of("etcdctl endpoint hashkv", newest))
    question = hash_at_revision_of(newest)
    hashes = {first: own}
    answers = await gather(*(etcd.ask(place, pod, question) for pod in others))
    for pod, answer in zip(others, answers, strict=True):
        if answer.exit_code != 0:
            raise NotYet(pod, said=error_message(answer.stderr))
        other = hashes[pod] = parse_hash(answer.stdout)
        if other.compact_revision != own.compact_revision:
            raise NotYet(f"{first} is compacted at {own.compact_revision}, {pod} at {other.compact_revision}")
        if question == NEWEST_HASH and other.revision != own.revision:
            raise NotYet(f"{first} is at revision {own.revision}, {pod} at {other.revision}")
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


def difference_of(hashes: dict[str, HashKv]) -> str:
    """Say how comparable hashes differ; empty if they are equal."""
    if len({each.hash for each in hashes.values()}) == 1:
        return ""
    said = ", ".join(f"{each.hash:x} in {pod}" for pod, each in hashes.items())
    return f"hashkv differs at revision {next(iter(hashes.values())).revision}: {said}"
