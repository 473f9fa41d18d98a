"""A step of an undisturbed run takes the record at its first change, and is fenced as well as any other."""

import dataclasses

import pytest
from temporalio.testing import ActivityEnvironment

from activities.replacement.etcd_members import EtcdMemberActivities
from activities.replacement.node import NodeActivities
from replace_etcd.kubernetes.cluster import CONFIG_MAP
from replace_etcd.kubernetes.record.fence import fenced
from replace_etcd.models.errors import LockLost, RecordGone, RemovalDidNotStart, Unreachable
from replace_etcd.models.phase import Phase
from replace_etcd.models.steps import RemovalInput, StepInput, UncordonInput
from tests.support.activity_harness import SETTINGS, now
from tests.support.kubernetes.stored_record import is_cordoned, read, write

pytestmark = pytest.mark.tier("ci")


def undisturbed(harness, kind=StepInput, **changes):
    input = harness.input(kind, Phase.DRAINING)
    return input.model_copy(update={"fence": input.fence.model_copy(update={"unsettled": [], **changes})})


async def holder(harness):
    return (await read(harness))[1].generation


async def in_a_step(harness, input, block, number=1):
    async def step():
        async with fenced(harness.tools, input, defer=True) as attempt:
            return await block(attempt)

    environment = ActivityEnvironment()
    environment.info = dataclasses.replace(environment.info, attempt=number)
    return await environment.run(step)


async def test_there_is_no_lease_before_the_first_change(harness):
    await harness.claim()

    async def changes(attempt):
        assert await holder(harness) == 1
        await attempt.check_before_change()
        _, record = await read(harness)
        assert (record.generation, record.attempt, record.until > now()) == (2, attempt.token, True)

    await in_a_step(harness, undisturbed(harness), changes)


async def test_a_step_without_a_change_still_writes_its_phase(harness):
    await harness.claim()
    await harness.run(NodeActivities(harness.tools).uncordon_node, undisturbed(harness, UncordonInput))
    _, record = await read(harness)
    assert (record.generation, record.phase) == (2, Phase.DRAINING)


async def test_a_wait_in_the_same_phase_leaves_the_record_alone(harness):
    await harness.claim()

    async def waits():
        async with fenced(harness.tools, undisturbed(harness), defer=True, writes_phase=False) as attempt:
            pass
        with pytest.raises(LockLost):  # leftover work of the step must not take the record later
            await attempt.check_before_change()

    await ActivityEnvironment().run(waits)
    assert await holder(harness) == 1


@pytest.mark.parametrize(
    ("changes", "number"),
    [
        ({}, 2),
        ({"unsettled": [1]}, 1),
        ({"unsettled": None}, 1),
        ({"previous_run_ids": ["earlier"]}, 1),
        ({"phase": Phase.ROLLING_BACK}, 1),
        ({"phase": Phase.HELD}, 1),
    ],
)
async def test_after_any_disturbance_the_record_is_taken_before_anything_is_read(harness, changes, number):
    await harness.claim()
    assert await in_a_step(harness, undisturbed(harness, **changes), lambda _: holder(harness), number) == 2


@pytest.mark.parametrize(
    "meanwhile",
    [
        {"generation": 3},
        {"generation": 2, "attempt_number": 2},
        {"first_run_id": "other"},
        {"taken_by_hand": "ann"},
    ],
)
async def test_nothing_is_changed_if_another_attempt_has_taken_the_record(harness, meanwhile):
    await harness.claim()
    await write(harness, **meanwhile)
    with pytest.raises(LockLost):
        await harness.run(NodeActivities(harness.tools).cordon_node, undisturbed(harness))
    assert not await is_cordoned(harness)


async def test_a_deleted_record_is_created_again_only_by_an_attempt_that_has_read_nothing_yet(harness):
    await harness.claim()
    config_map, _ = await read(harness)
    place = (CONFIG_MAP, SETTINGS.record, harness.target.user_cluster)
    await harness.cluster.delete(*place, uid=config_map["metadata"]["uid"])
    input = undisturbed(harness, phase=Phase.CLEANING)
    with pytest.raises(RecordGone):
        await in_a_step(harness, input, lambda attempt: attempt.check_before_change())
    assert await harness.cluster.get(*place) is None
    assert await in_a_step(harness, input, lambda _: holder(harness), 2) == 2


async def test_an_attempt_does_not_wait_for_its_own_lease_after_a_lost_answer(harness, monkeypatch):
    await harness.claim()
    replace = harness.tools.cluster.replace

    async def unanswered(*arguments):
        await replace(*arguments)
        raise Unreachable("no answer")

    async def tries_twice(attempt):
        with monkeypatch.context() as patch:
            patch.setattr(harness.tools.cluster, "replace", unanswered)
            with pytest.raises(Unreachable):
                await attempt.check_before_change()
        _, first = await read(harness)
        await attempt.check_before_change()
        assert attempt.record.updated_at < first.until

    await in_a_step(harness, undisturbed(harness), tries_twice)


class Sent(Exception):
    """The command that removes the member."""


async def remove(harness, monkeypatch, during_the_checks):
    async def must_be_safe(*_):
        await during_the_checks()
        return False

    async def send(*_):
        raise Sent

    steps = EtcdMemberActivities(harness.tools)
    monkeypatch.setattr(steps, "_must_be_safe", must_be_safe)
    monkeypatch.setattr(steps._survivors, "run_in_any", send)
    await harness.claim()
    await harness.run(steps.remove_member, undisturbed(harness, RemovalInput))


async def test_the_removal_takes_the_record_after_its_checks_and_before_its_command(harness, monkeypatch):
    async def has_no_lease():
        assert await holder(harness) == 1

    with pytest.raises(Sent):
        await remove(harness, monkeypatch, has_no_lease)
    _, record = await read(harness)
    assert (record.generation, record.furthest, record.until > now()) == (2, Phase.REMOVING, True)


async def test_no_removal_is_sent_if_a_later_step_began_during_the_checks(harness, monkeypatch):
    with pytest.raises(LockLost):
        await remove(harness, monkeypatch, lambda: write(harness, generation=3))


async def test_no_removal_is_sent_if_the_record_was_deleted_during_the_checks(harness, monkeypatch):
    async def delete():
        uid = (await read(harness))[0]["metadata"]["uid"]
        await harness.cluster.delete(CONFIG_MAP, SETTINGS.record, harness.target.user_cluster, uid=uid)

    with pytest.raises(RemovalDidNotStart):
        await remove(harness, monkeypatch, delete)
