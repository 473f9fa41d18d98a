"""The janitor's workflow: what it rolls back, what it leaves in a safe state, and what it never touches."""

import asyncio
from typing import Any

import pytest
from temporalio.client import WorkflowExecutionStatus, WorkflowFailureError
from temporalio.exceptions import ApplicationError

from replace_etcd.models import changed
from replace_etcd.models.janitor import JanitorAction
from replace_etcd.models.phase import PAST_THE_REMOVAL, Phase
from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import GENERATION, StepResult
from replace_etcd.temporal.search_attributes import FAILED_REPLICA, OUTCOME, REQUESTED_BY, USER_CLUSTER
from tests.support.scripted.interrupted import FIND, ONE, TAKE, found, records, restored
from tests.support.scripted.order_of_steps import ROLL_BACK_ORDER
from tests.support.scripted.script import BACKUP, TARGET
from tests.support.scripted_worker import ScriptedWorker

pytestmark = pytest.mark.tier("ci")

REST = ["restore_pod_disruption_budget", "delete_utility_pod", "uncordon_node", "close_replacement_record"]


async def test_janitor_rolls_back_before_the_removal(scripted: ScriptedWorker) -> None:
    records(scripted.script, found())
    record = await restored(scripted)
    assert scripted.script.calls == [FIND, TAKE, *ROLL_BACK_ORDER]
    assert (record.outcome, record.verdict) == (Outcome.INTERRUPTED, JanitorAction.INTERRUPTED)
    assert record.restored == list(ROLL_BACK_ORDER)
    assert record.reason.endswith(
        "was ended from outside while draining; the changes of this run are rolled back"
    )
    assert scripted.script.inputs["restore_pod_disruption_budget"]["backup"] == BACKUP.model_dump(mode="json")


async def test_every_step_input_names_the_previous_runs_and_the_new_holder(scripted: ScriptedWorker) -> None:
    records(scripted.script, found())
    handle = await scripted.start_janitor(ONE)
    await handle.result()
    fence = scripted.script.inputs["delete_utility_pod"]["fence"]
    assert fence["heir_of"] == ["the-first"]
    assert fence["first_run_id"] == handle.first_execution_run_id
    taking = scripted.script.inputs[TAKE]
    assert (taking["from_first_run"], taking["by_hand"]) == ("the-first", None)
    assert taking["fence"][GENERATION] == 0 < fence[GENERATION]


@pytest.mark.parametrize("phase", PAST_THE_REMOVAL)
async def test_janitor_leaves_a_safe_and_resumable_state_after_the_removal(
    scripted: ScriptedWorker, phase: Phase
) -> None:
    records(scripted.script, found(phase=phase))
    record = await restored(scripted)
    # While it is unknown whether the member is removed, the node stays cordoned.
    rest = [step for step in REST if phase is not Phase.REMOVING or step != "uncordon_node"]
    assert scripted.script.calls == [FIND, TAKE, "settle_removal", *rest]
    assert not scripted.script.inputs.get("uncordon_node", {}).get("keeps_it")
    assert record.outcome is Outcome.INTERRUPTED
    closed = scripted.script.inputs["close_replacement_record"]
    assert (closed["outcome"], closed["reason"]) == ("interrupted", record.reason)
    assert "the next start continues from there" in record.reason
    assert ("nobody can tell" in record.reason) == (phase is Phase.REMOVING)


@pytest.mark.parametrize("is_idle", [True, False])
async def test_run_in_place_reports_the_node_only_if_it_had_a_taint(
    scripted: ScriptedWorker, is_idle: bool
) -> None:
    records(scripted.script, found(phase=Phase.CLEANING))
    taken = scripted.script.answers[TAKE]
    scripted.script.answers[TAKE] = changed(taken, target=changed(TARGET, in_place=True))
    scripted.script.answers["uncordon_node"] = StepResult(is_idle=is_idle)
    record = await restored(scripted)
    assert "uncordon_node" in scripted.script.calls
    assert ("uncordon_node" in record.restored) is not is_idle


async def test_furthest_phase_counts_for_a_run_that_was_held_or_rolling_back(
    scripted: ScriptedWorker,
) -> None:
    """What counts is the furthest phase, not the one that the run was in."""
    records(scripted.script, found(phase=Phase.HELD, furthest=Phase.CLEANING))
    await restored(scripted)
    assert scripted.script.calls[-4:] == REST


@pytest.mark.parametrize(
    "verdict",
    [one for one in JanitorAction if one not in (JanitorAction.INTERRUPTED, JanitorAction.LOST)],
)
async def test_record_that_is_not_interrupted_is_not_touched(
    scripted: ScriptedWorker, verdict: JanitorAction
) -> None:
    records(scripted.script, found(verdict))
    record = await restored(scripted)
    assert scripted.script.calls == [FIND]
    assert (record.verdict, record.outcome) == (verdict, None)


async def test_without_a_record_there_is_nothing_to_do(scripted: ScriptedWorker) -> None:
    records(scripted.script)
    handle = await scripted.start_janitor(ONE)
    assert (await handle.result()).records == []


async def test_janitor_stops_when_it_loses_the_record(scripted: ScriptedWorker) -> None:
    records(scripted.script, found())
    scripted.script.fail("restore_flag_and_strategy", "LockLost")
    record = await restored(scripted)
    assert (record.verdict, record.outcome) == (JanitorAction.LOST, None)
    assert record.restored == ["restore_pod_disruption_budget"]
    assert scripted.script.calls[-1] == "restore_flag_and_strategy"


async def test_cancellation_does_not_stop_the_janitor(scripted: ScriptedWorker) -> None:
    records(scripted.script, found())
    begun = scripted.script.block("restore_flag_and_strategy")
    handle = await scripted.start_janitor(ONE)
    await asyncio.wait_for(begun.wait(), 30)
    await handle.cancel()
    scripted.script.release("restore_flag_and_strategy")
    (record,) = (await handle.result()).records
    assert record.restored == list(ROLL_BACK_ORDER)


async def test_restoration_has_the_search_attributes_of_the_replacement(scripted: ScriptedWorker) -> None:
    records(scripted.script, found())
    handle = await scripted.start_janitor(ONE)
    await handle.result()
    described = await handle.describe()
    labels = described.typed_search_attributes
    assert labels.get(USER_CLUSTER) == "user-cluster-1"
    assert labels.get(FAILED_REPLICA) == "kube-etcd-1"
    assert labels.get(OUTCOME) == "interrupted"


class TestByHand:
    WORD = {**ONE, "take_over": "its Temporal burnt down", "requested_by": "ann"}

    @pytest.mark.parametrize(
        "verdict",
        [JanitorAction.UNKNOWN, JanitorAction.STUCK, JanitorAction.CONCLUDED],
    )
    async def test_person_may_take_over_a_record_of_unknown_state(
        self, scripted: ScriptedWorker, verdict: JanitorAction
    ) -> None:
        records(scripted.script, found(verdict))
        record = await restored(scripted, self.WORD)
        assert record.outcome is Outcome.INTERRUPTED
        assert "was taken over by hand while draining: its Temporal burnt down (ann)" in record.reason
        assert scripted.script.inputs[TAKE]["by_hand"] == "its Temporal burnt down (ann)"

    async def test_long_name_and_reason_do_not_fail_the_run(self, scripted: ScriptedWorker) -> None:
        """Temporal ends a run whose search attribute is too long."""
        records(scripted.script, found(JanitorAction.UNKNOWN))
        long = dict.fromkeys(("take_over", "requested_by"), "漢" * 1000)
        handle = await scripted.start_janitor({**ONE, **long})
        (record,) = (await handle.result()).records
        assert record.outcome is Outcome.INTERRUPTED
        labels = (await handle.describe()).typed_search_attributes
        assert labels.get(REQUESTED_BY) == "漢" * 160

    async def test_earlier_reason_is_kept(self, scripted: ScriptedWorker) -> None:
        records(
            scripted.script, found(JanitorAction.CONCLUDED, Phase.REMOVING, reason="a survivor was silent")
        )
        record = await restored(scripted, self.WORD)
        assert "before that: a survivor was silent" in record.reason
        assert scripted.script.inputs["close_replacement_record"]["reason"] == record.reason

    @pytest.mark.parametrize(
        "verdict",
        [JanitorAction.RUNNING, JanitorAction.SUCCEEDED, JanitorAction.BY_HAND],
    )
    async def test_live_run_is_not_taken_over(self, scripted: ScriptedWorker, verdict: JanitorAction) -> None:
        records(scripted.script, found(verdict))
        record = await restored(scripted, self.WORD)
        assert (record.verdict, record.outcome) == (verdict, None)
        assert scripted.script.calls == [FIND]

    @pytest.mark.parametrize(
        ("submitted", "names"),
        [
            ({"take_over": "x"}, "take_over must be a non-empty reason, and requires user_cluster"),
            ({**ONE, "take_over": " "}, "take_over must be a non-empty reason"),
            ({"user_cluster": "Not A Name"}, "user_cluster"),
            ({"usercluster": "x"}, "usercluster: is not a known field; did you mean user_cluster?"),
        ],
    )
    async def test_wrong_input_fails_at_once(
        self, scripted: ScriptedWorker, submitted: Any, names: str
    ) -> None:
        handle = await scripted.start_janitor(submitted)
        with pytest.raises(WorkflowFailureError) as caught:
            await handle.result()
        error = caught.value.cause
        assert isinstance(error, ApplicationError)
        assert error.type == "InvalidInput"
        assert names in error.message


class TestSweep:
    async def test_each_interrupted_replacement_gets_its_own_workflow(self, scripted: ScriptedWorker) -> None:
        records(scripted.script, found(), found(JanitorAction.RUNNING, user_cluster="user-cluster-2"))
        handle = await scripted.start_janitor()
        first, second = (await handle.result()).records
        assert first.reason == "restore-etcd.user-cluster-1 is started"
        assert (second.verdict, second.reason) == (JanitorAction.RUNNING, "")
        child = scripted.client.get_workflow_handle("restore-etcd.user-cluster-1")
        await child.result()
        assert scripted.script.calls == [FIND, FIND, TAKE, *ROLL_BACK_ORDER]
        assert scripted.script.inputs[FIND]["user_cluster"] == "user-cluster-1"

    async def test_restoration_outlives_the_sweep_and_is_not_started_twice(
        self, scripted: ScriptedWorker
    ) -> None:
        records(scripted.script, found())
        begun = scripted.script.block(TAKE)
        await (await scripted.start_janitor()).result()
        await asyncio.wait_for(begun.wait(), 30)
        (again,) = (await (await scripted.start_janitor()).result()).records
        assert again.reason == "restore-etcd.user-cluster-1 is already running"
        child = scripted.client.get_workflow_handle("restore-etcd.user-cluster-1")
        assert (await child.describe()).status is WorkflowExecutionStatus.RUNNING
        scripted.script.release(TAKE)
        await child.result()

    async def test_stuck_replacement_is_protected_but_not_taken_over(self, scripted: ScriptedWorker) -> None:
        records(scripted.script, found(JanitorAction.STUCK, reason="no progress"))
        (record,) = (await (await scripted.start_janitor()).result()).records
        assert scripted.script.calls == [FIND, "protect_stuck_replacement"]
        assert scripted.script.inputs["protect_stuck_replacement"]["why"] == "no progress"
        assert record.verdict is JanitorAction.STUCK

    async def test_failed_protection_does_not_stop_the_sweep(self, scripted: ScriptedWorker) -> None:
        records(scripted.script, found(JanitorAction.STUCK, user_cluster="user-cluster-2"), found())
        scripted.script.fail("protect_stuck_replacement", "Forbidden")
        stuck, interrupted = (await (await scripted.start_janitor()).result()).records
        assert "protect_stuck_replacement went wrong" in stuck.reason
        assert interrupted.reason == "restore-etcd.user-cluster-1 is started"
