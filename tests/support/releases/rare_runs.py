"""Runs for `record_format` that no other test has. pytest collects this file only by its name."""

import asyncio
import uuid

import pytest

from replace_etcd.models.channel import Channel
from replace_etcd.models.discovery import DiscoveryResult
from replace_etcd.models.doctor import DoctorResult
from replace_etcd.models.etcd_diagnosis import Cure, EtcdDiagnosis
from replace_etcd.models.phase import Phase
from replace_etcd.models.recovery import Procedure
from replace_etcd.models.recovery_steps import CompactionDone, Defragmented, QuorumReached, TemplateChanged
from replace_etcd.models.repair import Repair, Space
from replace_etcd.models.steps import ApprovalChecked, PreflightResult
from replace_etcd.models.survey import SurveyResult
from tests.support.scripted import scripted_recovery
from tests.support.scripted.holds import asked, held, resuming, waiting
from tests.support.scripted.procedures import select
from tests.support.scripted.script import PLAN, TARGET
from tests.support.scripted.scripted_recovery import PODS, script_recovery
from tests.support.scripted.whole_node import has_failed, replacing
from tests.support.scripted_worker import script, scripted

__all__ = ["script", "scripted"]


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


async def test_a_healthy_member_moves_to_a_new_volume(scripted, script):
    target = TARGET.model_copy(update={"volume_to_leave": "pv-1", "moves_on_request": True})
    plan = PLAN.model_copy(update={"target": target, "for_steps": {"trial_claim": "next"}})
    script.answers["preflight"] = PreflightResult(plan=plan)
    is_releasing = script.block("release_volume_claim")
    run = await scripted.start(new_volume=True)
    await asyncio.wait_for(is_releasing.wait(), 60)
    script.answers["preflight"] = PreflightResult(plan=resuming(Phase.CLEANING))
    script.release("release_volume_claim")
    assert (await run.result()).outcome == "replaced"
    assert {"try_new_volume", "move_leadership"} <= {*script.calls}


async def test_each_end_of_a_restore(scripted, script):
    script_recovery(script)
    assert await end_of(await recovery(scripted, dry_run=True)) == "planned"
    assert await end_of(await answered(scripted, "decline")) == "declined"
    script.fail("claim_recovery_record")
    assert await end_of(await recovery(scripted)) == "refused"
    script.fail("confirm_source")
    assert await end_of(await answered(scripted)) == "rolled_back"
    script.fail("switch_data")
    assert await end_of(await answered(scripted)) == "left_incomplete"  # nobody answers the hold

    run = await recovery(scripted)
    await scripted_recovery.asked(run, "approval")
    await run.cancel()
    assert await end_of(run) == "CancelledError"

    run = await recovery(scripted)
    await scripted_recovery.asked(run, "approval")
    await run.terminate("a test")
    assert await end_of(run) == "TerminatedError"


@pytest.mark.parametrize("procedure", [Procedure.FREE_SPACE, Procedure.CHANGE_TEMPLATE])
async def test_a_repair(scripted, script, procedure):
    space = Space(quota=2**30, higher_quota=2**31) if procedure is Procedure.FREE_SPACE else None
    select(script, procedure, repair=Repair(sentence="repair", space=space, failed=[] if space else PODS[:1]))
    healthy = EtcdDiagnosis(cure=Cure.NONE_NEEDED, summary="healthy")
    script.answers |= {
        "keep_history": script.answers["examine_data"],
        "compact_history": CompactionDone(pods=PODS[:1]),
        "defragment_member": Defragmented(pod=PODS[0], size=2**30, why_not="its probe", is_dangerous=True),
        "change_template": TemplateChanged(),
        "verify_repair": QuorumReached(diagnosis=healthy, members=[]),
    }
    assert await end_of(await answered(scripted)) == "recovered"
    assert "change_template" in script.calls


async def recovery(scripted, **fields):
    request = {"user_cluster": "user-cluster-1", **fields}
    run = await scripted.client.start_workflow(
        "RecoverEtcd", request, id=f"recover-etcd.{uuid.uuid4()}", task_queue=scripted.queue
    )
    scripted.script.requests_cancellation_of = run
    return run


async def answered(scripted, update="approve"):
    run = await recovery(scripted)
    await scripted_recovery.asked(run, "approval")
    confirm = {"confirm": "kube-etcd"} if update == "approve" else {}
    await run.execute_update(update, {"approver": "ann", **confirm})
    return run


async def end_of(run):
    """The outcome; without one, the class of the error."""
    (end,) = await asyncio.gather(run.result(), return_exceptions=True)
    if isinstance(end, dict):
        return end["outcome"]
    details = getattr(end.cause, "details", None)
    return details[0]["outcome"] if details and "outcome" in details[0] else type(end.cause).__name__
