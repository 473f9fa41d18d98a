"""The order of the steps in place, their rollback, and a hold."""

import pytest

from replace_etcd.models import changed
from replace_etcd.models.failed_replicas import FailedReplicasRequest
from replace_etcd.models.request import Approval, ReplacementRequest
from replace_etcd.models.result import EtcdNow, Outcome, Snapshot
from replace_etcd.models.steps import PreflightResult, SnapshotTaken, SnapshotToCopy, StepResult
from tests.support.remedies.commands import check_of
from tests.support.scripted.holds import asked, held, waiting
from tests.support.scripted.script import PLAN, TARGET
from tests.support.scripted.whole_node import has_failed, replacing
from tests.support.waiting import until

pytestmark = pytest.mark.tier("ci")

STEPS = [
    *("preflight", "claim_replacement_record", "hold_failed_pod", "create_learner_pod", "take_snapshot"),
    *("remove_member", "clean_data_directory", "add_member", "run_learner"),
    *("hand_over_member", "wait_for_voter", "verify_replacement", "delete_replacement_record"),
]


@pytest.fixture
def in_place(scripted):
    target = TARGET.model_copy(update={"in_place": True})
    plan = PLAN.model_copy(update={"target": target})
    scripted.script.answers["preflight"] = PreflightResult(plan=plan)
    return scripted


async def test_the_pod_is_held_from_before_the_removal_until_the_member_is_a_voter(in_place):
    assert (await in_place.run()).outcome is Outcome.REPLACED
    assert in_place.script.calls == STEPS


async def test_a_rollback_releases_the_pod_and_does_not_hide_a_lost_quorum(in_place):
    in_place.script.fail("take_snapshot")
    in_place.script.answers["delete_replacement_record"] = StepResult(etcd=EtcdNow(voters=3, healthy=1))
    _, result = await in_place.failure(await in_place.start())
    assert in_place.script.calls[5:] == [
        "delete_learner_pod",
        "release_failed_pod",
        "delete_replacement_record",
    ]
    assert (result.outcome, str(result.etcd)) == (
        Outcome.ROLLED_BACK,
        "etcd has no quorum: 1 of 3 voters is healthy",
    )
    assert "everything is restored" not in result.reason


async def test_a_run_that_is_left_after_the_removal_keeps_the_pod_held(in_place):
    in_place.script.fail("run_learner")
    handle = await in_place.start()
    assert "starting the member in its own pod" not in [step.words for step in (await asked(handle)).steps]
    await handle.execute_update("resolve", {"choice": "abandon", "by": "ann"})
    assert (await in_place.failure(handle))[1].outcome is Outcome.LEFT_INCOMPLETE
    assert not {"release_failed_pod", "delete_learner_pod"} & {*in_place.script.calls}
    assert in_place.script.inputs["hand_over_member"]["only_if_begun"]


@pytest.mark.parametrize(
    ("step", "is_held"), [("run_learner", True), ("wait_for_voter", False), ("verify_replacement", False)]
)
async def test_a_hold_names_the_finalizer_only_before_the_hand_over(in_place, step, is_held):
    handle = await held(in_place, step)
    *_, stays, caution = (await asked(handle)).situation.stays
    assert caution.startswith("set updateStrategy to OnDelete before any edit")
    assert ("a finalizer keeps" in stays, "handed back" in stays) == (is_held, not is_held)
    await handle.execute_update("resolve", {"choice": "abandon", "by": "ann"})
    await in_place.failure(handle)


@pytest.mark.parametrize(
    ("fields", "procedure"),
    [({}, "auto"), ({"pod_disruption_budget": "delete"}, "runbook"), ({"drain": "node"}, "runbook")],
)
async def test_model_sent_by_the_sdk_plans_one_member_and_a_whole_node_alike(scripted, fields, procedure):
    script = scripted.script
    await scripted.run(ReplacementRequest(user_cluster="cluster-a", dry_run=True, **fields))
    planned = script.inputs.pop("preflight")
    assert (planned["procedure"], planned["drain"]) == (procedure, fields.get("drain", "auto"))

    has_failed(script, "cluster-a")
    queue = f"{scripted.queue}-whole"
    async with replacing(scripted.client, script, queue):
        request = FailedReplicasRequest(node="node-2", **fields)
        run = await scripted.client.start_workflow(
            "ReplaceFailedReplicas", request, id=queue, task_queue=queue
        )
        await waiting(run)
        of_parent = script.inputs.pop("preflight")
        await run.execute_update("approve", Approval(approver="ann"))
        await run.result()
    assert (of_parent["procedure"], script.inputs["preflight"]["procedure"]) == (procedure, procedure)


SNAPSHOT = Snapshot(host="laptop", path="/snapshots/a.db", size=1, sha256="0", revision=5)


@pytest.fixture
def copying(in_place):
    """The snapshot is only in the learner Pod when the member is removed."""
    place = {"pod": "learner", "pod_uid": "uid", "containers": ["utility"], "path_in_pod": "/snapshot/a.db"}
    to_copy = SnapshotToCopy(user_cluster="a", snapshot=SNAPSHOT, **place)
    in_place.script.answers["take_snapshot"] = SnapshotTaken(to_copy=to_copy)
    in_place.script.answers["copy_snapshot"] = SnapshotTaken(snapshot=SNAPSHOT)
    return in_place


async def until_only_the_copy_runs(copying):
    copying.script.block("copy_snapshot")
    handle = await copying.start()

    async def is_waited_for():
        return (await handle.query("progress"))["current"] == "copy_snapshot"

    await until(is_waited_for)
    return handle


async def test_only_the_hand_over_waits_for_the_copy(copying):
    handle = await until_only_the_copy_runs(copying)
    assert ("run_learner" in copying.script.calls, "hand_over_member" in copying.script.calls) == (
        True,
        False,
    )
    copying.script.release("copy_snapshot")
    result = await handle.result()
    assert (result.outcome, result.snapshot, result.reason) == (Outcome.REPLACED, SNAPSHOT, "")


async def start_copy_before_learner(copying, size):
    to_copy = changed(copying.script.answers["take_snapshot"].to_copy, snapshot=changed(SNAPSHOT, size=size))
    copying.script.answers["take_snapshot"] = SnapshotTaken(to_copy=to_copy)
    has_begun = copying.script.block("copy_snapshot")
    copying.script.block("add_member")
    copying.script.block("run_learner")
    handle = await copying.start()
    await has_begun.wait()
    copying.script.release("add_member")
    return handle


async def until_running(handle, step, *, without):
    async def is_so():
        pending = (await handle.describe()).raw_description.pending_activities
        return {activity.activity_type.name for activity in pending} & {step, without} == {step}

    await until(is_so)


async def until_the_copy_has_yielded(copying):
    """A database of this size may take hours, so the pause does not end by itself."""
    handle = await start_copy_before_learner(copying, size=10**12)
    await until_running(handle, "run_learner", without="copy_snapshot")
    copying.script.release("copy_snapshot")
    return handle


async def test_the_copy_yields_to_the_learner_and_follows_its_promotion(copying):
    handle = await until_the_copy_has_yielded(copying)
    copying.script.release("run_learner")
    result = await handle.result()
    assert (result.outcome, result.snapshot, result.reason) == (Outcome.REPLACED, SNAPSHOT, "")
    calls = [
        name for name in copying.script.calls if name in ("copy_snapshot", "run_learner", "hand_over_member")
    ]
    assert calls == ["copy_snapshot", "run_learner", "copy_snapshot", "hand_over_member"]


async def test_the_copy_goes_on_when_the_learner_fails(copying):
    handle = await until_the_copy_has_yielded(copying)
    copying.script.fail("run_learner")
    copying.script.release("run_learner")
    await asked(handle)

    async def has_arrived():
        pending = (await handle.describe()).raw_description.pending_activities
        return "copy_snapshot" not in {activity.activity_type.name for activity in pending}

    await until(has_arrived)
    await handle.execute_update("resolve", {"choice": "abandon", "by": "ann"})
    assert (await copying.failure(handle))[1].snapshot == SNAPSHOT


async def until_copied_again(copying, handle):
    async def has_begun_twice():
        return copying.script.calls.count("copy_snapshot") == 2

    await until(has_begun_twice)
    copying.script.release("copy_snapshot")
    await until_running(handle, "run_learner", without="copy_snapshot")
    copying.script.release("run_learner")
    result = await handle.result()
    assert (result.outcome, result.snapshot) == (Outcome.REPLACED, SNAPSHOT)
    assert copying.script.calls.count("copy_snapshot") == 2


async def test_a_request_to_stop_lets_the_copy_go_on_beside_the_learner(copying):
    handle = await until_the_copy_has_yielded(copying)
    await handle.execute_update("abort", {"by": "ann", "reason": "it takes long"})
    await until_copied_again(copying, handle)


async def test_the_copy_does_not_wait_for_a_learner_that_is_stuck(copying):
    handle = await start_copy_before_learner(copying, size=1)
    await until_copied_again(copying, handle)


async def test_a_failed_copy_is_a_warning(copying):
    copying.script.fail("copy_snapshot")
    result = await copying.run()
    assert (result.outcome, result.snapshot) == (Outcome.REPLACED, None)
    assert "the snapshot from before the removal was not copied" in result.reason
    assert "copy_snapshot went wrong" in check_of(result.plan, "snapshot").evidence


async def test_a_request_to_stop_ends_the_copy_and_the_replacement_finishes(copying):
    handle = await until_only_the_copy_runs(copying)
    await handle.execute_update("abort", {"by": "ann", "reason": "the VPN is slow"})
    result = await handle.result()
    assert (result.outcome, result.snapshot) == (Outcome.REPLACED, None)
    assert "the run was asked to stop" in result.reason


async def test_a_run_that_ends_before_the_copy_says_where_the_snapshot_is(copying):
    copying.script.block("copy_snapshot")
    handle = await held(copying, "run_learner")
    assert "is only in pod learner so far" in (await asked(handle)).situation.stays[-1]
    await handle.execute_update("resolve", {"choice": "abandon", "by": "ann"})
    _, result = await copying.failure(handle)
    commands = [command for remedy in result.situation.remedy for command in remedy.commands]
    assert "kubectl -n a exec learner -c utility -- sh -c 'cat /snapshot/a.db' >learner.db" in commands


async def test_a_hold_does_not_offer_a_snapshot_whose_pod_is_gone(copying):
    copying.script.fail("copy_snapshot", "Moved")
    handle = await held(copying, "run_learner")
    await asked(handle)
    await handle.execute_update("resolve", {"choice": "abandon", "by": "ann"})
    _, result = await copying.failure(handle)
    assert "/snapshot/a.db" not in result.reason
    assert copying.script.inputs["remove_member"]["snapshot_in_pod"]["pod"] == "learner"
