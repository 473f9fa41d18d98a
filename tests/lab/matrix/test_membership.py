"""How etcd answers membership changes in and out of order: each row runs against real etcd and against the model.

The model is useful only as long as both give the same answers here.
"""

import asyncio
import json
import shutil
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from replace_etcd.etcd.etcdctl import (
    parse_alarms,
    parse_hash,
    parse_members,
    parse_status,
)
from replace_etcd.models.plan import Member
from tests.lab.matrix.etcd_backends import NAMES, STOPPED_LISTENER, EtcdBackend, ModelEtcd, RealEtcd
from tests.support.faults.etcdctl import Answer

FIRST, FAILED, LAST = NAMES
WITHIN = 60.0
AT_ONCE = 6


Row = Callable[[EtcdBackend], Awaitable[None]]
ROWS: list[Row] = []


def row(asked: Row) -> Row:
    """A row of the table."""
    ROWS.append(asked)
    return asked


@asynccontextmanager
async def filled(made: EtcdBackend) -> AsyncIterator[EtcdBackend]:
    """A whole cluster with some keys in it."""
    try:
        for name in NAMES:
            await made.start(name, "new")
        await led(made)
        for number in range(3):
            await writes(made, FIRST, f"key-{number}")
        yield made
    finally:
        await made.close()


async def eventually(etcd: EtcdBackend, ask: Callable[[], Awaitable[Any]]) -> Any:
    """Ask until the answer is true."""
    async with asyncio.timeout(WITHIN):
        while not (answer := await ask()):  # noqa: ASYNC110 - etcd announces nothing
            await asyncio.sleep(etcd.poll)
        return answer


async def succeeds(etcd: EtcdBackend, name: str, *arguments: str) -> Answer:
    """Run a command until it succeeds."""

    async def ask() -> Answer | None:
        answer = await etcd.ctl(name, *arguments)
        return answer if answer.exit_code == 0 else None

    answer: Answer = await eventually(etcd, ask)
    return answer


async def led(etcd: EtcdBackend, *names: str) -> str:
    """Wait until these members agree on a leader; its name."""

    async def ask() -> str | None:
        answers = [await etcd.ctl(name, "endpoint", "status", "-w", "json") for name in names or NAMES]
        if any(answer.exit_code for answer in answers):
            return None
        statuses = [parse_status(answer.stdout) for answer in answers]
        leaders = {status.leader_id for status in statuses}
        by_id = {status.member_id: name for status, name in zip(statuses, names or NAMES, strict=True)}
        return by_id.get(leaders.pop()) if len(leaders) == 1 else None

    leader: str = await eventually(etcd, ask)
    return leader


async def writes(etcd: EtcdBackend, name: str, key: str) -> None:
    """Write a key, and have it acknowledged."""
    await succeeds(etcd, name, "put", key, "value")


async def members(etcd: EtcdBackend, via: str = FIRST) -> dict[str, Member]:
    """The member list by peer URL."""
    listed = parse_members((await succeeds(etcd, via, "member", "list", "-w", "json")).stdout)
    return {member.peer_urls[0]: member for member in listed}


async def id_of(etcd: EtcdBackend, name: str, via: str = FIRST) -> str:
    """The id under a member's peer URL."""
    return (await members(etcd, via))[etcd.peer_url(name)].id


async def keys(etcd: EtcdBackend, name: str) -> list[str]:
    """What one member has, asked of it alone."""
    answer = await succeeds(
        etcd, name, "get", "key", "--prefix", "--keys-only", "--consistency=s", "-w", "simple"
    )
    return sorted(filter(None, answer.stdout.splitlines()))


async def fail(etcd: EtcdBackend) -> str:
    """Let one member die, one that does not lead; its id."""
    identity = await id_of(etcd, FAILED)
    if await led(etcd) == FAILED:
        target = parse_status((await etcd.ctl(FIRST, "endpoint", "status", "-w", "json")).stdout).member_id
        await succeeds(etcd, FAILED, "move-leader", target)
        await led(etcd)
    await etcd.stop(FAILED)
    await led(etcd, FIRST, LAST)
    return identity


async def remove(etcd: EtcdBackend, identity: str) -> None:
    """Remove a member, and see that both others agree."""
    await etcd.ctl(FIRST, "member", "remove", identity)
    await eventually(etcd, lambda: _unlisted(etcd, identity))


async def _unlisted(etcd: EtcdBackend, identity: str) -> bool:
    lists = [await members(etcd, via) for via in (FIRST, LAST)]
    return all(member.id != identity for listed in lists for member in listed.values())


async def add(etcd: EtcdBackend, *flags: str) -> str:
    """Add the failed member again; its new id. The member exits if it asks a peer that does not list it yet."""
    await succeeds(etcd, FIRST, "member", "add", FAILED, f"--peer-urls={etcd.peer_url(FAILED)}", *flags)

    async def is_listed_by_the_other() -> bool:
        return etcd.peer_url(FAILED) in await members(etcd, LAST)

    await eventually(etcd, is_listed_by_the_other)
    return await id_of(etcd, FAILED)


@row
async def remove_add_wipe_existing_works_and_loses_nothing(etcd: EtcdBackend) -> None:
    old = await fail(etcd)
    await writes(etcd, LAST, "key-while-down")
    await remove(etcd, old)
    new = await add(etcd)
    await etcd.wipe(FAILED)
    await etcd.start(FAILED, "existing")
    await led(etcd)
    assert new != old
    assert await keys(etcd, FAILED) == ["key-0", "key-1", "key-2", "key-while-down"]
    assert {member.started for member in (await members(etcd)).values()} == {True}


@row
async def a_learner_joins_and_is_promoted_once_it_is_in_sync(etcd: EtcdBackend) -> None:
    await remove(etcd, await fail(etcd))
    new = await add(etcd, "--learner")
    early = await etcd.ctl(FIRST, "member", "promote", new)
    assert early.exit_code != 0
    assert "in sync with leader" in early.stderr
    assert (await members(etcd))[etcd.peer_url(FAILED)].learner
    await etcd.wipe(FAILED)
    await etcd.start(FAILED, "existing")
    await eventually(etcd, lambda: _is_learner_by_its_own_word(etcd))
    assert (await etcd.ctl(FAILED, "endpoint", "health")).exit_code != 0, "a learner counts as unhealthy"
    await succeeds(etcd, FIRST, "member", "promote", new)
    assert not (await members(etcd))[etcd.peer_url(FAILED)].learner
    assert (await etcd.ctl(FIRST, "member", "promote", new)).exit_code != 0
    await succeeds(etcd, FAILED, "endpoint", "health")


async def _is_learner_by_its_own_word(etcd: EtcdBackend) -> bool:
    answer = await etcd.ctl(FAILED, "endpoint", "status", "-w", "json")
    return answer.exit_code == 0 and parse_status(answer.stdout).learner


async def _restarts_with(etcd: EtcdBackend, flag: str) -> None:
    old = await fail(etcd)
    await etcd.start(FAILED, flag)
    await led(etcd)
    assert await id_of(etcd, FAILED) == old
    assert await keys(etcd, FAILED) == ["key-0", "key-1", "key-2"]


@row
async def with_data_on_disk_the_flag_new_does_not_matter(etcd: EtcdBackend) -> None:
    await _restarts_with(etcd, "new")


@row
async def with_data_on_disk_the_flag_existing_does_not_matter(etcd: EtcdBackend) -> None:
    await _restarts_with(etcd, "existing")


@row
async def removed_and_not_added_it_cannot_join(etcd: EtcdBackend) -> None:
    await remove(etcd, await fail(etcd))
    await etcd.wipe(FAILED)
    await etcd.start(FAILED, "existing")
    code, said = await etcd.end_of(FAILED)
    assert code == 1
    assert "error validating peerURLs" in said
    assert "member count is unequal" in said


@row
async def removed_and_not_added_it_is_rejected_as_a_new_one_and_ends_without_an_error(
    etcd: EtcdBackend,
) -> None:
    await remove(etcd, await fail(etcd))
    await etcd.wipe(FAILED)
    await etcd.start(FAILED, "new")
    said = await ends_by_itself(etcd)
    assert "the member has been permanently removed from the cluster" in said
    assert len(await members(etcd)) == 2


@row
async def alone_in_its_initial_cluster_it_becomes_a_cluster_of_its_own(etcd: EtcdBackend) -> None:
    await remove(etcd, await fail(etcd))
    await etcd.wipe(FAILED)
    await etcd.start(FAILED, "new", [FAILED])
    await led(etcd, FAILED)
    await writes(etcd, FAILED, "key-of-its-own")
    assert await keys(etcd, FAILED) == ["key-of-its-own"]
    ids = {
        parse_status((await succeeds(etcd, name, "endpoint", "status", "-w", "json")).stdout).cluster_id
        for name in NAMES
    }
    assert len(ids) == 2


@row
async def added_and_started_as_new_it_poisons_its_directory(etcd: EtcdBackend) -> None:
    await remove(etcd, await fail(etcd))
    new = await add(etcd, "--learner")
    await etcd.wipe(FAILED)
    await etcd.start(FAILED, "new")
    await ends_by_itself(etcd)
    await etcd.start(FAILED, "existing")
    await eventually(etcd, lambda: etcd.is_rejected(FAILED))
    listed = (await members(etcd))[etcd.peer_url(FAILED)]
    assert (listed.id, listed.started) == (new, False), "the directory keeps the old id"
    await etcd.stop(FAILED)
    await etcd.wipe(FAILED)
    await etcd.start(FAILED, "existing")
    await eventually(etcd, lambda: _is_learner_by_its_own_word(etcd))


@row
async def added_and_not_wiped_it_is_rejected_under_its_old_id(etcd: EtcdBackend) -> None:
    await remove(etcd, await fail(etcd))
    await add(etcd, "--learner")
    await etcd.start(FAILED, "existing")
    await ends_by_itself(etcd)


@row
async def not_removed_and_started_as_new_it_has_been_bootstrapped(etcd: EtcdBackend) -> None:
    await fail(etcd)
    await etcd.wipe(FAILED)
    await etcd.start(FAILED, "new")
    code, said = await etcd.end_of(FAILED)
    assert code == 1
    assert "has already been bootstrapped" in said


@row
async def not_removed_and_wiped_it_panics(etcd: EtcdBackend) -> None:
    await fail(etcd)
    await etcd.wipe(FAILED)
    await etcd.start(FAILED, "existing")
    code, said = await etcd.end_of(FAILED)
    assert code == 2
    assert "is out of range [lastIndex(0)]" in said


@row
async def not_removed_wiped_and_the_leader_before_it_rejoins_with_its_votes_forgotten(
    etcd: EtcdBackend,
) -> None:
    identity = await id_of(etcd, FAILED)
    leader = await led(etcd)
    if leader != FAILED:
        await succeeds(etcd, leader, "move-leader", identity)
        await eventually(etcd, lambda: _leads(etcd, FAILED))
    await etcd.stop(FAILED)
    await led(etcd, FIRST, LAST)
    await etcd.wipe(FAILED)
    await etcd.start(FAILED, "existing")
    await led(etcd)
    assert await id_of(etcd, FAILED) == identity
    assert await keys(etcd, FAILED) == ["key-0", "key-1", "key-2"]


async def _leads(etcd: EtcdBackend, name: str) -> bool:
    return await led(etcd) == name


@row
async def adding_before_removing_is_refused_while_one_is_down(etcd: EtcdBackend) -> None:
    await fail(etcd)
    answer = await etcd.ctl(FIRST, "member", "add", "another", "--peer-urls=http://127.0.0.1:1")
    assert answer.exit_code != 0
    assert "unhealthy cluster" in answer.stderr
    assert len(await members(etcd)) == 3


@row
async def adding_is_refused_until_every_peer_has_been_connected_for_a_while(etcd: EtcdBackend) -> None:
    await remove(etcd, await fail(etcd))
    addition = ("member", "add", FAILED, f"--peer-urls={etcd.peer_url(FAILED)}")

    async def too_early() -> bool:
        """A slow machine may need more than the five seconds to send the command; then the row is repeated."""
        await etcd.stop(LAST)
        await etcd.start(LAST, "new")
        await led(etcd, FIRST, LAST)
        early = await etcd.ctl(FIRST, *addition)
        if early.exit_code == 0:
            await remove(etcd, await id_of(etcd, FAILED))
            return False
        assert "unhealthy cluster" in early.stderr
        return True

    await eventually(etcd, too_early)
    await succeeds(etcd, FIRST, *addition)


@row
async def removing_twice_or_an_unknown_id_is_refused(etcd: EtcdBackend) -> None:
    old = await fail(etcd)
    await remove(etcd, old)
    for identity in (old, "123456789abcdef"):
        answer = await etcd.ctl(LAST, "member", "remove", identity)
        assert answer.exit_code != 0
        assert "member not found" in answer.stderr
    assert len(await members(etcd)) == 2


async def _is_added_twice(etcd: EtcdBackend, refusal: str, *flags: str) -> None:
    await remove(etcd, await fail(etcd))
    new = await add(etcd, *flags)
    answer = await etcd.ctl(FIRST, "member", "add", FAILED, f"--peer-urls={etcd.peer_url(FAILED)}", *flags)
    assert answer.exit_code != 0
    # The id is made of the time in seconds too: a second add within the same second meets its own id first.
    assert refusal in answer.stderr or "member ID already exist" in answer.stderr
    assert await id_of(etcd, FAILED) == new


@row
async def adding_a_learner_twice_is_refused(etcd: EtcdBackend) -> None:
    await _is_added_twice(etcd, "Peer URLs already exists", "--learner")


@row
async def adding_a_voter_twice_is_refused(etcd: EtcdBackend) -> None:
    await _is_added_twice(etcd, "re-configuration failed due to not enough started members")


@row
async def a_healthy_member_cannot_be_removed_while_one_is_down(etcd: EtcdBackend) -> None:
    await fail(etcd)
    answer = await etcd.ctl(FIRST, "member", "remove", await id_of(etcd, LAST))
    assert answer.exit_code != 0
    assert "unhealthy cluster" in answer.stderr


@row
async def a_healthy_member_can_be_removed_when_both_others_are_up(etcd: EtcdBackend) -> None:
    healthy = await id_of(etcd, FAILED)
    await succeeds(etcd, FIRST, "member", "remove", healthy)
    await ends_by_itself(etcd)
    assert len(await members(etcd)) == 2


@row
async def a_removal_without_a_quorum_is_applied_when_the_quorum_is_back(etcd: EtcdBackend) -> None:
    old = await fail(etcd)

    async def was_taken() -> bool:
        """Whether the removal was applied; a leader that has stepped down after losing its quorum drops it."""
        leader = await led(etcd, FIRST, LAST)
        other = LAST if leader == FIRST else FIRST
        await etcd.pause(other)
        answer = await etcd.ctl(leader, "member", "remove", old)
        assert answer.exit_code != 0, "nobody can know whether it will be applied"
        await etcd.resume(other)
        # What is acknowledged now comes after the removal in the log, if that is in it at all.
        await writes(etcd, leader, "key-3")
        return await _unlisted(etcd, old)

    await eventually(etcd, was_taken)


@row
async def a_healthy_member_that_restarts_while_another_is_down_stops_the_writes(etcd: EtcdBackend) -> None:
    await fail(etcd)
    await etcd.stop(LAST)
    assert (await etcd.ctl(FIRST, "put", "key-3", "value")).exit_code != 0
    await etcd.start(LAST, "new")
    await writes(etcd, FIRST, "key-4")
    assert {"key-0", "key-1", "key-2", "key-4"} <= set(await keys(etcd, LAST))


@row
async def an_alarm_of_a_removed_member_stands_until_it_is_disarmed(etcd: EtcdBackend) -> None:
    await fail(etcd)
    await etcd.start(FAILED, "new", quota=1)
    await led(etcd)
    await etcd.ctl(FIRST, "put", "key-3", "value")
    await eventually(etcd, lambda: _refuses_writes(etcd))
    identity = await id_of(etcd, FAILED)
    await etcd.stop(FAILED)
    await led(etcd, FIRST, LAST)
    await remove(etcd, identity)
    alarms = parse_alarms((await succeeds(etcd, FIRST, "alarm", "list", "-w", "json")).stdout)
    assert [(alarm.member_id, alarm.alarm) for alarm in alarms] == [(identity, "NOSPACE")]
    (problem,) = await problems(etcd, LAST)
    assert problem.split() == [f"memberID:{int(identity, 16)}", "alarm:NOSPACE"]  # the spaces vary in 3.7
    assert await _refuses_writes(etcd)
    await succeeds(etcd, FIRST, "alarm", "disarm")
    assert parse_alarms((await succeeds(etcd, FIRST, "alarm", "list", "-w", "json")).stdout) == []
    assert await problems(etcd, LAST) == []
    await writes(etcd, FIRST, "key-4")


async def ends_by_itself(etcd: EtcdBackend) -> str:
    """The failed member stops its server, without an error of its own; returns its log."""
    code, said = await etcd.end_of(FAILED)
    assert code == 0 or (code == 1 and STOPPED_LISTENER in said)
    return said


async def problems(etcd: EtcdBackend, name: str) -> list[str]:
    return parse_status((await succeeds(etcd, name, "endpoint", "status", "-w", "json")).stdout).errors


async def _refuses_writes(etcd: EtcdBackend) -> bool:
    answer = await etcd.ctl(FIRST, "put", "key-more", "value")
    return answer.exit_code != 0 and "database space exceeded" in answer.stderr


@row
async def the_leadership_is_moved_by_the_leader_only(etcd: EtcdBackend) -> None:
    leader = await led(etcd)
    successor, other = (name for name in NAMES if name != leader)
    identity = await id_of(etcd, successor)
    assert (await etcd.ctl(other, "move-leader", identity)).exit_code != 0
    await succeeds(etcd, leader, "move-leader", identity)
    await eventually(etcd, lambda: _leads(etcd, successor))


@row
async def equal_members_have_an_equal_hash(etcd: EtcdBackend) -> None:
    revision = 0

    async def agree() -> bool:
        nonlocal revision
        answers = [await succeeds(etcd, name, "endpoint", "hashkv", "-w", "json") for name in NAMES]
        hashes = [parse_hash(answer.stdout) for answer in answers]
        revision = hashes[0].revision
        return len({(found.hash, found.compact_revision, found.revision) for found in hashes}) == 1

    await eventually(etcd, agree)
    assert revision == 4, "one for each key, after the first"
    await writes(etcd, FIRST, "key-3")
    later = await succeeds(etcd, FIRST, "endpoint", "hashkv", "-w", "json")
    before = await succeeds(etcd, FIRST, "endpoint", "hashkv", f"--rev={revision}", "-w", "json")
    assert parse_hash(later.stdout).hash != parse_hash(before.stdout).hash


@row
async def a_member_that_is_down_does_not_answer_and_no_auth_is_on(etcd: EtcdBackend) -> None:
    await fail(etcd)
    answer = await etcd.ctl(FAILED, "endpoint", "status", "-w", "json")
    assert answer.exit_code == 1
    assert "enabled" not in json.loads((await succeeds(etcd, FIRST, "auth", "status", "-w", "json")).stdout)
    assert (await succeeds(etcd, FIRST, "user", "list")).stdout == ""


ROWS_BY_NAME = {asked.__name__: asked for asked in ROWS}


@pytest.mark.parametrize("asked", ROWS_BY_NAME)
async def test_the_model_gives_the_answer_of_the_table(asked: str) -> None:
    async with filled(ModelEtcd()) as etcd:
        await ROWS_BY_NAME[asked](etcd)


@pytest.mark.tier("ci")
@pytest.mark.timeout(600)
async def test_real_etcd_gives_the_answers_of_the_table(tmp_path: Path) -> None:
    """The rows run concurrently, since each spends most of its time in etcd's own timeouts."""
    at_once = asyncio.Semaphore(AT_ONCE)

    async def ask(name: str) -> str:
        directory = tmp_path / name[:40]
        directory.mkdir()
        async with at_once:
            try:
                async with filled(RealEtcd(directory)) as etcd:
                    await ROWS_BY_NAME[name](etcd)
            except AssertionError, TimeoutError:
                logs = [f"{log.name}: {log.read_text()[-600:]}" for log in directory.glob("*.log")]
                return "\n".join([f"{name}: {traceback.format_exc()}", *logs])
        await asyncio.to_thread(shutil.rmtree, directory)  # the logs of all rows would take 9 GB
        return ""

    wrong = await asyncio.gather(*(ask(name) for name in ROWS_BY_NAME))
    assert not any(wrong), "\n".join(filter(None, wrong))
