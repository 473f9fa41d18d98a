"""Compares the members' keys and values by hash: the only way to detect a corrupt survivor before it is copied.

A hash reads the whole database, and the member applies no write meanwhile. So the members take turns, and a run repeats
a comparison only for a reason (docs/contract.md, Passes over the database).
"""

import asyncio
import time
from collections.abc import Mapping, Sequence

from replace_etcd.cluster import CommandResult, Object
from replace_etcd.errors import NotYet
from replace_etcd.etcd.client import EtcdClient, Place, output_of
from replace_etcd.etcd.command_results import error_message
from replace_etcd.etcd.etcdctl import Alarm, parse_hash
from replace_etcd.kubernetes.pods.utility_pod import statuses_of
from replace_etcd.models.failure import Failure
from replace_etcd.models.hashes import Circumstances, ComparedHashes, HashKv
from replace_etcd.models.plan import Member
from replace_etcd.step import current_run_id, reporting

NEWEST_HASH = ["endpoint", "hashkv", "-w", "json"]
HASH_SECONDS = 30.0
HASH_TRIES = 20
HASH_PAUSE_SECONDS = 0.3
CONFIRM_SECONDS = 1.0
OLD_SECONDS = 600.0
"""After this, and the time for one read of the database, a comparison is old."""


def circumstances_of(
    pods: Mapping[str, Object | None],
    container: str,
    members: Sequence[Member] | None,
    leader_id: str | None,
    alarms: Sequence[Alarm] | None,
) -> Circumstances | None:
    """Return the circumstances of these pods' members; None if a part is not known, or if etcd has an alarm."""
    processes = {name: process for name, pod in pods.items() if (process := _process_in(pod, container))}
    if len(processes) < len(pods) or not (members and leader_id) or alarms != []:
        return None
    return Circumstances(processes, frozenset(each.id for each in members), leader_id)


def _process_in(pod: Object | None, container: str) -> tuple[object, ...] | None:
    if pod is None:
        return None
    status = statuses_of(pod).get(container, {})
    if "running" not in status.get("state", {}):
        return None
    return pod["metadata"]["uid"], status.get("containerID"), status.get("restartCount")


def known_equal_hashes(etcd: EtcdClient, place: Place, now: Circumstances | None) -> dict[str, HashKv]:
    """Return the hashes that this run has found equal, if that comparison stands; otherwise nothing."""
    earlier = etcd.tools.compared.get(place.user_cluster)
    return earlier.still_equal(current_run_id(), now, time.monotonic()) if earlier and now else {}


async def compare_for_run(
    etcd: EtcdClient, place: Place, pods: Sequence[str], before: Circumstances | None
) -> dict[str, HashKv]:
    """Read the hashes, and keep them for the run's later steps. A compaction makes hashes differ for a moment."""
    etcd.tools.compared.pop(place.user_cluster, None)
    hashes = await read_hashes(etcd, place, pods)
    if difference_of(hashes):
        await asyncio.sleep(CONFIRM_SECONDS)
        hashes = await read_hashes(etcd, place, pods)
    if before and (run_id := current_run_id()):
        expires_at = time.monotonic() + OLD_SECONDS + etcd.seconds_to_read(place)
        etcd.tools.compared[place.user_cluster] = ComparedHashes(run_id, hashes, before, expires_at)
    return hashes


async def hash_difference(etcd: EtcdClient, place: Place, pods: Sequence[str]) -> str:
    """Describe how the members' `hashkv` differ; empty if they are equal, `NotYet` if they cannot be compared."""
    return difference_of(await read_hashes(etcd, place, pods))


async def read_hashes(etcd: EtcdClient, place: Place, pods: Sequence[str]) -> dict[str, HashKv]:
    """Return the members' hashes at one revision, by pod; `NotYet` if no comparable hashes can be read in time.

    A compaction may come between two hashes, and always would with many large members. The last of the members that
    have agreed until then stands for all of them.
    """
    why = Failure(cause="")
    seconds = HASH_SECONDS + 2 * len(pods) * etcd.seconds_to_read(place)
    left = [*pods]
    began = time.monotonic()
    try:
        async with asyncio.timeout(seconds):
            for tries in range(1, HASH_TRIES + 1):
                hashes = dict[str, HashKv]()
                try:
                    await _hash_in_turn(etcd, place, left, hashes)
                    return dict.fromkeys(pods, hashes[left[0]]) | hashes
                except NotYet as error:
                    why = error.failure
                if hashes and not difference_of(hashes):
                    left = left[len(hashes) - 1 :]
                if tries > len(pods) and time.monotonic() - began > HASH_SECONDS:  # a large database
                    break
                await asyncio.sleep(HASH_PAUSE_SECONDS)
    except TimeoutError:
        raise NotYet(f"hashkv of {', '.join(pods)} takes more than {seconds:.0f} s") from None
    raise NotYet(why.prefixed(f"hashkv of {', '.join(pods)} could not be compared at one revision"))


async def _hash_in_turn(
    etcd: EtcdClient, place: Place, pods: Sequence[str], hashes: dict[str, HashKv]
) -> None:
    """Add each pod's hash to `hashes`; `NotYet` at the first that has another revision or compact revision.

    https://etcd.io/docs/v3.5/op-guide/data_corruption/
    """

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
