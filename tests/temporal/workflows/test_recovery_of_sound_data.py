"""`RecoverEtcd` with scripted activities, for held-back pods and new peer URLs: the steps, and the rollback."""

import pytest
from temporalio.client import WorkflowFailureError
from temporalio.exceptions import ApplicationError

from replace_etcd.models.commands import ours
from replace_etcd.models.etcd_diagnosis import Cause, Cure, EtcdDiagnosis, MemberDiagnosis, NextAction
from replace_etcd.models.plan import Impact
from replace_etcd.models.recovery import HeldBack, PeerUrlChange, Procedure, Renaming
from replace_etcd.models.recovery_steps import QuorumReached, SourceConfirmed, Verified
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.result import ReplacementResult
from tests.support.scripted.script import VOTERS
from tests.support.scripted.scripted_recovery import (
    LOST_WRITES,
    PODS,
    asked,
    in_time,
    script_recovery,
    start_recovery,
)

pytestmark = pytest.mark.tier("ci")

HELD_BACK = HeldBack(pods=PODS[1:], awaited=PODS[0], sound=PODS[1:])
CHANGES = [PeerUrlChange(pod=PODS[0], member_id="a", old="http://old:2380", new="http://new:2380")]
BROKEN_FIRST = EtcdDiagnosis(
    cure=Cure.REPLACE,
    summary="kube-etcd-0 crashes.",
    failed=[MemberDiagnosis(pod=PODS[0], cause=Cause.DAMAGED_DATA, finding="crashes")],
    next=NextAction(kind="replace", remedy=Remedy.of("replace kube-etcd-0", ours("start"))),
)
FAILURE = ApplicationError("it does not work", type="NoProgress")


def examined(script, **fields):
    script_recovery(script)
    for step in ("examine_data", "keep_source_snapshot", "restore_beside_old_data"):
        found = script.answers[step]
        script.answers[step] = found.model_copy(update={"target": found.target.model_copy(update=fields)})


@pytest.fixture
def _held_back(script):
    examined(
        script,
        procedure=Procedure.START_PODS,
        held_back=HELD_BACK,
        source=None,
        restart_obstacles=["of OrderedReady"],
    )
    script.answers["examine_data"] = script.answers["examine_data"].model_copy(
        update={"checks": Impact.SWITCHES_DATA.concerns(LOST_WRITES)}
    )
    script.answers["start_held_back_pods"] = QuorumReached(diagnosis=BROKEN_FIRST, members=VOTERS)


async def approved(scripted):
    """Return the result, and the steps after the approval."""
    run = await start_recovery(scripted)
    await asked(run, "approval")
    scripted.script.calls.clear()
    await run.execute_update("approve", {"approver": "ann", "confirm": "kube-etcd"})
    try:
        return await in_time(run.result()), scripted.script.calls
    except WorkflowFailureError as error:
        return ReplacementResult.model_validate(error.cause.details[0]), scripted.script.calls


@pytest.mark.usefixtures("_held_back")
async def test_held_back_pods_are_started_and_the_result_says_what_is_left(scripted):
    result, calls = await approved(scripted)
    assert calls == [
        *("confirm_recovery_plan", "confirm_source", "delete_recovery_pods", "start_held_back_pods"),
        *("restore_service_of_members", "delete_recovery_record"),
    ]
    assert result.plan.actions[0].startswith("start the pods that OrderedReady holds back")
    assert not [check for check in result.plan.checks if check.name == "lost writes"]
    assert (result.outcome, result.situation.remedy[0].commands) == ("recovered", ["replace-etcd start"])
    assert (
        "the next restart of all pods would stop in the same way: of OrderedReady" in result.situation.cause
    )


@pytest.mark.usefixtures("_held_back")
async def test_no_pod_is_started_on_data_that_has_changed_since_the_plan(scripted):
    scripted.script.answers["confirm_source"] = SourceConfirmed(fingerprints={PODS[1]: "wiped"})
    result, calls = await approved(scripted)
    assert (result.outcome, calls) == (
        "refused",
        ["confirm_recovery_plan", "confirm_source", "delete_recovery_pods", "delete_recovery_record"],
    )


@pytest.mark.usefixtures("_held_back")
async def test_without_a_quorum_the_service_is_restored(scripted):
    scripted.script.always = {"start_held_back_pods": FAILURE}
    result, calls = await approved(scripted)
    assert (result.outcome, calls[-2:]) == (
        "rolled_back",
        ["restore_service_of_members", "delete_recovery_record"],
    )


async def test_with_a_quorum_the_members_are_only_updated(scripted):
    script = scripted.script
    script_recovery(script)
    planned = script.answers["plan_recovery"]
    target = planned.plan.recovery.model_copy(
        update={"procedure": Procedure.UPDATE_PEER_URLS, "renaming": Renaming(changes=CHANGES, quorum_of="c")}
    )
    script.answers["plan_recovery"] = planned.model_copy(
        update={"plan": planned.plan.model_copy(update={"recovery": target})}
    )
    script.answers["update_peer_urls"] = Verified(members=VOTERS)
    result, calls = await approved(scripted)
    assert (result.outcome, calls) == (
        "recovered",
        ["confirm_recovery_plan", "update_peer_urls", "delete_recovery_record"],
    )
    assert (
        result.plan.actions[0]
        == "give the members new peer URLs: kube-etcd-0 from http://old:2380 to http://new:2380"
    )


async def test_etcd_is_blocked_while_the_hooks_run(scripted):
    examined(scripted.script, renaming=Renaming(changes=CHANGES), has_pre_stop_hook=True)
    result, calls = await approved(scripted)
    assert calls[calls.index("block_etcd") :][:3] == ["block_etcd", "stop_members", "unblock_etcd"]
    assert (result.outcome, calls.index("block_etcd") < calls.index("stop_members")) == ("recovered", True)
    assert result.plan.actions[0].startswith("give the members new peer URLs")
