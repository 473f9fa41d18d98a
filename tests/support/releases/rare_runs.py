"""Runs that a release needs a history of, and that no other test has. pytest collects this file only by its name."""

import asyncio
import uuid

import pytest

from replace_etcd.models.channel import Channel
from replace_etcd.models.discovery import DiscoveryResult
from replace_etcd.models.doctor import DoctorResult
from replace_etcd.models.etcd_diagnosis import Cure, EtcdDiagnosis
from replace_etcd.models.janitor import RecoveryTakenOver
from replace_etcd.models.phase import Phase
from replace_etcd.models.recovery import Action, Addition, Procedure
from replace_etcd.models.recovery_steps import QuorumReached, TargetUpdated
from replace_etcd.models.repair import Repair, Space
from replace_etcd.models.repair_steps import CompactionDone, Defragmented, TemplateChanged
from replace_etcd.models.steps import ApprovalChecked, NodeTaken, PreflightResult
from replace_etcd.models.survey import SurveyResult
from tests.support.scripted import scripted_recovery
from tests.support.scripted.holds import asked, dead_node, held, waiting
from tests.support.scripted.interrupted import found, records, restored
from tests.support.scripted.script import PLAN
from tests.support.scripted.scripted_recovery import PODS, recovery_record, script_recovery
from tests.support.scripted.whole_node import has_failed, replacing
from tests.support.scripted_worker import script, scripted

__all__ = ["script", "scripted"]

ADDITION = Addition(cluster_id="c", voters=PODS[:1], departed=PODS[1:], update_strategy={}, revision="r")
BY_ANN = {"by": "ann", "reason": "why"}
REQUESTS = {
    "restore": {},
    "from_snapshot": {"from_snapshot": "backup.db"},
    "undo": {"action": "undo"},
    "delete_old_data": {"action": "delete_old_data"},
    "addition": {},
}
REVERSIBLE_STEP = {"undo": "stop_clients", "delete_old_data": "delete_kept_data", "addition": "start_learner"}


async def test_a_node_is_lost_while_the_run_waits_for_it(scripted, script):
    script.answers["take_node"] = NodeTaken(waited=True)
    is_waiting = script.block("take_node")
    run = await scripted.start()
    await asyncio.wait_for(is_waiting.wait(), 60)
    script.answers["preflight"] = PreflightResult(plan=dead_node(can_move=False))
    script.release("take_node")
    await asked(run)
    script.answers["preflight"] = PreflightResult(plan=PLAN)
    await run.execute_update("resolve", {"choice": "retry", "by": "ann"})
    assert (await run.result()).outcome == "replaced"


async def test_the_only_replacement_for_a_node_is_rolled_back(scripted, script):
    has_failed(script, "cluster-a")
    script.fail("cordon_node")
    queue = f"{scripted.queue}-whole"
    async with replacing(scripted.client, script, queue):
        run = await scripted.client.start_workflow(
            "ReplaceFailedReplicas", {"node": "node-2"}, id=f"replace-failed-etcd.{queue}", task_queue=queue
        )
        await waiting(run)
        await run.execute_update("approve", {"approver": "ann"})
        (failure,) = await asyncio.gather(run.result(), return_exceptions=True)
    assert failure.cause.type == "RolledBack"


async def test_the_run_for_a_node_is_abandoned_while_a_replacement_holds(scripted, script):
    has_failed(script, "cluster-a", "cluster-b", "cluster-c")
    script.fail("add_member", "Invalid")
    is_guarding = script.block("stand_guard")
    queue = f"{scripted.queue}-whole"
    async with replacing(scripted.client, script, queue):
        run = await scripted.client.start_workflow(
            "ReplaceFailedReplicas", {"node": "node-2", "at_once": 2}, id=queue, task_queue=queue
        )
        await waiting(run)
        await run.execute_update("approve", {"approver": "ann"})
        await asyncio.wait_for(is_guarding.wait(), 60)
        await asked(run)
        await run.execute_update("resolve", {"choice": "abandon", "by": "ann"})
        assert await end_of(run) == "left_incomplete"


async def test_a_dead_node_is_confirmed_and_abandoned_at_once(scripted, script):
    """Both answers have to arrive in one workflow task, so an earlier signal keeps the worker busy."""
    script.answers["preflight"] = PreflightResult(plan=dead_node(can_move=True))
    run = await scripted.start()
    await asked(run)
    await asyncio.gather(
        run.signal("unknown"),
        run.signal("confirm_node_down", BY_ANN),
        run.signal("resolve", {"choice": "abandon", "by": "bob"}),
    )
    assert await end_of(run) == "rolled_back"


async def test_a_node_is_deleted_while_the_plan_waits_for_approval(scripted, script):
    plan = dead_node(can_move=True)
    script.answers["preflight"] = PreflightResult(plan=plan)
    run = await scripted.start(require_approval=True)
    await waiting(run)
    deleted = plan.target.model_copy(update={"node_uid": ""})
    script.answers["preflight"] = PreflightResult(plan=plan.model_copy(update={"target": deleted}))
    await run.execute_update("approve", {"approver": "ann"})
    await scripted_recovery.asked(run, "node")
    await run.execute_update("abort", BY_ANN)
    await end_of(run)
    assert script.calls.count("preflight") > 1


async def test_the_free_volumes_of_a_node_do_not_fit_a_payload(scripted, script):
    """The other test of this lowers the limit, so its history does not replay."""
    has_failed(script, "cluster-a")
    volumes = [f"{number}".ljust(253, "v") for number in range(7620)]
    script.answers["preflight"] = PreflightResult(plan=PLAN.model_copy(update={"free_volumes": volumes}))
    queue, request = f"{scripted.queue}-whole", {"node": "node-2", "new_volume": True, "dry_run": True}
    async with replacing(scripted.client, script, queue):
        run = await scripted.client.start_workflow(
            "ReplaceFailedReplicas", request, id=queue, task_queue=queue
        )
        error, _ = await scripted.failure(run)
    assert "cannot keep track of more" in error.details[0]["replicas"][0]["reason"]


async def test_a_retry_is_verified(scripted, script):
    script.answers["preflight"] = PreflightResult(
        plan=PLAN.model_copy(update={"needs_verified_approval": True})
    )
    script.answers["check_approval"] = ApprovalChecked(is_verified=True)
    run = await held(scripted, "verify_replacement")
    await run.execute_update("resolve", {"choice": "retry", "by": "ann"}, id=Channel.HTTP_API.new_update_id())
    assert (await run.result()).outcome == "replaced"


async def test_each_workflow_that_only_reads(scripted, script):
    script.answers |= {
        "survey_etcd": SurveyResult(),
        "discover_etcd": DiscoveryResult(),
        "diagnose": DoctorResult(host="worker-0", version="0.3.0"),
    }
    for name in ("DiscoverEtcd", "SurveyEtcd", "DiagnoseWorker"):
        assert await scripted.client.execute_workflow(name, {}, id=name, task_queue=scripted.queue)


async def test_a_replacement_is_terminated(scripted):
    run = await scripted.start(require_approval=True)
    await waiting(run)
    await run.terminate("a test")
    assert await end_of(run) == "TerminatedError"


async def test_the_plan_of_an_alert_is_announced(scripted, script):
    await scripted.client.execute_workflow(
        "ReplaceEtcdReplica",
        {"user_cluster": "user-cluster-1", "dry_run": True},
        id="plan-etcd.user-cluster-1.alert",
        task_queue=scripted.queue,
        memo={"announcement": {"earlier_findings": []}},
    )
    assert [notice.event for notice in script.notices] == ["planned"]


def change_target(script, **changes):
    """Give every scripted result of a recovery these fields in its target."""
    for name, answer in script.answers.items():
        if isinstance(answer, TargetUpdated):
            script.answers[name] = answer.model_copy(
                update={"target": answer.target.model_copy(update=changes)}
            )
    plan = script.answers["plan_recovery"].plan
    target = plan.recovery.model_copy(update=changes)
    script.answers["plan_recovery"] = PreflightResult(plan=plan.model_copy(update={"recovery": target}))
    script.answers["examine_departed_data"] = TargetUpdated(target=target)
    script.answers["verify_added_members"] = script.answers["verify_recovery"]


class Recoveries:
    """Starts recoveries of one kind, one after the other."""

    def __init__(self, scripted, kind):
        self._scripted, self._request = scripted, {"user_cluster": "user-cluster-1", **REQUESTS[kind]}
        script_recovery(scripted.script, Action(self._request.get("action", "restore")))
        if kind == "addition":
            change_target(scripted.script, procedure=Procedure.ADD_MEMBERS, addition=ADDITION)

    async def start(self, **fields):
        run = await self._scripted.client.start_workflow(
            "RecoverEtcd",
            self._request | fields,
            id=f"recover-etcd.{uuid.uuid4()}",
            task_queue=self._scripted.queue,
        )
        self._scripted.script.requests_cancellation_of = run
        return run

    async def answered(self, update="approve", **fields):
        run = await self.start(**fields)
        await scripted_recovery.asked(run, "approval")
        confirm = {"confirm": "kube-etcd"} if update == "approve" else {}
        await run.execute_update(update, {"approver": "ann", **confirm})
        return run

    async def within(self, step):
        """Return a run that is blocked in this step."""
        has_begun = self._scripted.script.block(step)
        run = await self.answered()
        await asyncio.wait_for(has_begun.wait(), 60)
        return run


async def end_of(run):
    """The outcome; without one, the class of the error."""
    (end,) = await asyncio.gather(run.result(), return_exceptions=True)
    if isinstance(end, dict):
        return end["outcome"]
    details = getattr(end.cause, "details", None)
    return details[0]["outcome"] if details and "outcome" in details[0] else type(end.cause).__name__


@pytest.mark.parametrize("kind", REQUESTS)
async def test_each_end_of_a_recovery(scripted, script, kind):
    recoveries, step = Recoveries(scripted, kind), REVERSIBLE_STEP.get(kind, "confirm_source")
    assert await end_of(await recoveries.start(dry_run=True)) == "planned"
    assert await end_of(await recoveries.answered()) == "recovered"
    assert await end_of(await recoveries.answered("decline")) == "declined"
    script.fail("examine_departed_data" if kind == "addition" else "claim_recovery_record")
    assert await end_of(await recoveries.start()) == "refused"
    script.fail(step)
    assert await end_of(await recoveries.answered()) in ("rolled_back", "refused")
    script.fail(step, "LockLost")
    assert await end_of(await recoveries.answered()) in ("left_incomplete", "refused")

    run = await recoveries.within(step)
    await run.execute_update("abort", BY_ANN)
    script.release(step)
    assert await end_of(run) in ("CancelledError", "recovered")

    run = await recoveries.start()
    await scripted_recovery.asked(run, "approval")
    await run.cancel()
    assert await end_of(run) == "CancelledError"

    run = await recoveries.start()
    await scripted_recovery.asked(run, "approval")
    await run.terminate("a test")
    assert await end_of(run) == "TerminatedError"


async def test_rare_ends_after_the_switch(scripted, script):
    recoveries = Recoveries(scripted, "undo")
    script.fail("switch_data", "LockLost")
    assert await end_of(await recoveries.answered()) == "left_incomplete"
    script.fail("switch_data")
    assert await end_of(await recoveries.answered()) == "left_incomplete"  # nobody answers the hold
    script.fail("switch_data")
    run = await recoveries.answered()
    await scripted_recovery.asked(run, "resolve")
    await run.execute_update("abort", BY_ANN)
    assert await end_of(run) == "left_incomplete"
    assert await end_of(await recoveries.start(action="unknown")) == "ApplicationError"


async def test_a_restore_in_empty_dirs_and_on_exclusive_volumes(scripted, script):
    recoveries = Recoveries(scripted, "restore")
    members = script.answers["plan_recovery"].plan.recovery.members
    exclusive = [each.model_copy(update={"is_exclusive": each.pod == PODS[0]}) for each in members]
    for changes in ({"keeps_pods": True}, {"keeps_pods": False, "members": exclusive}):
        change_target(script, **changes)
        assert await end_of(await recoveries.answered()) == "recovered"


async def test_the_quota_is_raised_in_place_of_a_defragmentation(scripted, script):
    recoveries, space = Recoveries(scripted, "restore"), Space(quota=2**30, higher_quota=2**31)
    change_target(script, procedure=Procedure.FREE_SPACE, repair=Repair(sentence="free space", space=space))
    healthy = EtcdDiagnosis(cure=Cure.NONE_NEEDED, summary="healthy")
    script.answers |= {
        "keep_history": script.answers["examine_data"],
        "compact_history": CompactionDone(pods=PODS[:1]),
        "defragment_member": Defragmented(pod=PODS[0], size=2**30, why_not="its probe", is_dangerous=True),
        "change_template": TemplateChanged(),
        "verify_repair": QuorumReached(diagnosis=healthy, members=[]),
    }
    assert await end_of(await recoveries.answered()) == "recovered"
    assert "change_template" in script.calls


@pytest.mark.parametrize(
    ("phase", "changes"),
    [
        (Phase.ADDING_MEMBERS, {"procedure": Procedure.ADD_MEMBERS, "addition": ADDITION}),
        (Phase.PREPARING, {"procedure": Procedure.DELETE_OLD_DATA, "action": Action.DELETE_OLD_DATA}),
    ],
)
async def test_the_janitor_rolls_back_an_addition_and_a_deletion(scripted, script, phase, changes):
    target = recovery_record(phase).recovery.model_copy(update=changes)
    records(script, found(phase=phase, action=target.action, workflow_id="recover-etcd.user-cluster-1"))
    script.answers["take_over_recovery"] = RecoveryTakenOver(
        target=target, furthest=phase, previous_run_ids=["first"]
    )
    assert (await restored(scripted)).outcome == "interrupted"
