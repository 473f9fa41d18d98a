"""Code that uses the names of a release does what it did; `test_surface.py` only checks that the names exist."""

import importlib
import os
import subprocess
import sys
from datetime import timedelta
from unittest.mock import AsyncMock

import pytest
from replace_etcd.models.orders import Done, Fence, HoldOrder, Order, PdbOrder, UncordonOrder
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.members.examination import Examination
from replace_etcd.preflight.recheck_new_pod import NewPodObjects
from replace_etcd.preflight.state import PreflightState
from temporalio import workflow
from temporalio.testing import ActivityEnvironment
from temporalio.worker import UnsandboxedWorkflowRunner, Worker
from workflows.chronicle import Chronicle
from workflows.saga import Saga, StepFailed

from activities.etcd_members import EtcdMemberActivities as Members
from activities.node import NodeActivities as Node
from activities.pod_disruption_budget import PodDisruptionBudgetActivities as Budget
from activities.preflight import PreflightActivities
from activities.stateful_set import HoldActivities as Guard
from replace_etcd import compat
from replace_etcd.local.server import Server, server_of
from replace_etcd.models.errors import MoreToPutBack
from replace_etcd.models.failed_replicas import ApprovedPlan, digest
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Check, Pins, Verdict
from replace_etcd.models.request import Approval, Limits, ReplacementRequest, Word
from replace_etcd.runtime.aliases import _accept_old_keywords
from replace_etcd.steps.step import StepOptions, step
from replace_etcd.temporal.task_queues import waits_of
from tests.support.scripted.script import BACKUP, PLAN, TARGET
from tests.support.scripted_worker import script, scripted
from workflows.engine.answers import Asker
from workflows.replacement.run import Run

__all__ = ["script", "scripted"]

pytestmark = pytest.mark.tier("ci")

FENCE = Fence(
    workflow_id="w", first_run_id="1", run_id="1", generation=1, phase=Phase.DRAINING, heir_of=["0"]
)


def test_every_name_of_the_tables_leads_to_something():
    for module in [*compat.NAMES.moved, *compat.NAMES.renamed, *compat.NAMES.adapters]:
        importlib.import_module(module)
    for path in [*compat.NAMES.members, *compat.NAMES.classes_with_keywords]:
        module, _, name = path.rpartition(".")
        assert getattr(importlib.import_module(module), name).__module__ == module


@pytest.mark.parametrize(
    "statement", ["from replace_etcd.quorum import *", "import workflows.saga", "import activities.fencing"]
)
def test_an_old_module_may_be_the_first_import_of_a_program(statement):
    subprocess.run([sys.executable, "-c", statement], check=True, timeout=120)


def test_an_old_field_is_read_constructed_and_copied():
    order = Order(pins=TARGET, fence=FENCE)
    assert (order.pins, order.fence.heir_of) == (TARGET, ["0"])
    second = order.model_copy(update={"pins": TARGET.model_copy(update={"in_its_turn": True})})
    assert isinstance(second.pins, Pins)
    assert second.pins.in_its_turn
    assert second.model_dump()["pins"]["in_its_turn"] is True


def test_a_remedy_is_still_a_way_out():
    check = Check.of("quorum", Verdict.REFUSE, "it is lost", way_out=WayOut(sentence="restore"))
    assert (check.way_out, check.model_dump()["way_out"]) == ("restore", "restore")
    assert check.model_copy(update={"way_out": "wait"}).remedy == "wait"


async def test_an_activity_takes_its_input_by_the_old_keyword():
    class Activities:
        @step(start_to_close_timeout=timedelta(seconds=1))
        async def cordon(self, input: Order) -> Done:
            raise MoreToPutBack(input.target.node)

    _accept_old_keywords(Activities, compat.KEYWORDS)
    with pytest.raises(MoreToPutBack, match=TARGET.node):
        await ActivityEnvironment().run(Activities().cordon, order=Order(pins=TARGET, fence=FENCE))


def test_a_confirmation_is_still_given_as_a_signed_reason():
    approved = ApprovedPlan(
        digest="d", approval=Approval(approver="ann"), node_down=Word(by="ann", reason="off")
    )
    assert approved.node_down.model_dump() == {"by": "ann", "reason": "off"}


def test_a_method_takes_the_old_keywords():
    saga = Saga(lambda _: None)
    saga.bind(pins=TARGET, limits=Limits(), heir_of=["0"])
    assert saga.pins == TARGET


async def test_a_run_fills_the_input_for_a_caller_that_omits_a_required_field():
    run = Run()
    run.report.request = ReplacementRequest(user_cluster="user-cluster-1")
    run.steps.run = AsyncMock()
    run.compensations.keep(BACKUP)
    await run.step(Budget.protect_survivors)
    run.steps.run.assert_awaited_once_with(Budget.protect_survivors, "", backup=BACKUP)
    assert (run.compensations.backup, run.steps.to_undo) == (BACKUP, {"restore_pod_disruption_budget"})


def test_the_options_of_a_step_still_take_the_names_of_compensations():
    options = StepOptions(Order, 1, None, "", False, False, False, 3, ("uncordon_node",), "cordon")
    assert (options.undo, options.summary) == (("uncordon_node",), "cordon")


@pytest.mark.parametrize(("total", "limit"), [(None, ""), (90, ""), (0, "hold")])
def test_the_options_of_a_step_still_take_and_give_seconds(total, limit):
    options = StepOptions(order=Order, attempt=30, total=total, limit=limit, gives_back=True)
    assert (options.attempt, options.total, options.limit, options.gives_back) == (30, total, limit, True)


def test_a_subclass_of_the_protocol_asker_takes_no_arguments():
    class Mine(Asker):
        open = "a question"

    assert Mine().open == "a question"


def test_a_server_is_reached_through_the_descriptor_of_its_directory(tmp_path):
    descriptor = os.open(tmp_path, os.O_RDONLY)
    try:
        with server_of(tmp_path, tmp_path / "temporal") as today:
            servers = [
                today,
                Server(tmp_path, descriptor, tmp_path / "temporal"),
                Server(directory=tmp_path, descriptor=descriptor, program=tmp_path / "temporal"),
            ]
            proxies = [each.client_config["http_connect_proxy_config"].target_host for each in servers]
            assert len({os.path.realpath(each.removeprefix("unix:")) for each in proxies}) == 1
    finally:
        os.close(descriptor)


def test_released_values_keep_their_arguments():
    examined = Examination("health", "evidence", ["etcd-1"])
    assert (examined.health, examined.evidence, examined.locked) == ("health", "evidence", ["etcd-1"])
    read = NewPodObjects({"kind": "claim"}, {"kind": "volume"})
    read.pods = [{}]
    assert (read.volume, read.node, read.pods) == ({"kind": "volume"}, {}, [{}])


def test_the_state_of_a_preflight_takes_its_arguments_in_the_released_order():
    state = PreflightState(*range(16), in_its_turn=True, in_place=True)
    assert (state.pdb, state.etcd, state.evidence, state.in_its_turn, state.in_place) == (
        11,
        14,
        15,
        True,
        True,
    )
    state = PreflightState(None, None, None, etcd="client", evidence="evidence")
    assert (state.etcd, state.observed, state.members) == ("client", "evidence", [])


def test_the_product_does_not_load_the_state_of_a_preflight():
    statement = "import sys, worker; sys.exit('replace_etcd.compat.preflight_state' in sys.modules)"
    subprocess.run([sys.executable, "-c", statement], check=True, timeout=120)


def test_the_target_is_still_given_as_pins():
    assert digest(pins=TARGET) == digest(TARGET)
    chronicle = Chronicle(lambda: None)
    chronicle.bind(pins=TARGET)
    assert chronicle._subject == {"replica": TARGET.replica}


@workflow.defn
class WrittenWithSaga:
    """A workflow as release 0.1.0 would have it."""

    @workflow.run
    async def run(self) -> list[str]:
        saga = Saga(lambda _: None)
        request = ReplacementRequest(user_cluster="user-cluster-1")
        looked = await saga.look(PreflightActivities.preflight, request, "look")
        saga.bind(looked.plan.pins, Limits())
        saga.undo_with(Budget.restore_pod_disruption_budget, PdbOrder, "budget back", backup=BACKUP)
        saga.undo_with(Node.uncordon_node, UncordonOrder, "uncordon")
        try:
            await saga.step(Node.cordon_node, Order, "cordon")
        except StepFailed:
            await saga.roll_back()
            return [each.summary for each in saga.steps[:2]]
        await saga.cross(Members.remove_member, Order, "remove")
        settled = await saga.settle(Members.settle_removal, Order, "settle")
        guard = saga.start_guard(Guard.stand_guard, Order, "guard")
        await saga.compensate(Guard.note_hold, HoldOrder, "note", reason="held")
        await workflow.wait([guard])  # the scripted guard ends by itself
        await saga.end_guard(guard)
        await saga.rest_safely(removed=saga.past_the_point_of_no_return and settled.may_be_sent)
        return [each.summary for each in saga.steps[:4]]


async def run_with_saga(scripted):
    queue, activities = f"{scripted.queue}-saga", [scripted.script.play]
    runner = UnsandboxedWorkflowRunner()
    async with (
        Worker(
            scripted.client,
            task_queue=queue,
            workflows=[WrittenWithSaga],
            activities=activities,
            workflow_runner=runner,
        ),
        Worker(scripted.client, task_queue=waits_of(queue), activities=activities),
    ):
        return await scripted.client.execute_workflow(WrittenWithSaga.run, id=queue, task_queue=queue)


async def test_a_saga_looks_steps_crosses_and_settles(scripted):
    assert await run_with_saga(scripted) == ["look", "cordon", "remove", "settle"]
    calls = [name for name in scripted.script.calls if name != "stand_guard"]
    assert calls[-2:] == ["restore_pod_disruption_budget", "uncordon_node"]
    assert scripted.script.inputs["settle_removal"]["fence"]["phase"] == "removing"
    assert scripted.script.inputs["remove_member"]["pins"]["member_id"] == PLAN.pins.member_id


async def test_a_saga_rolls_back_what_was_registered(scripted):
    scripted.script.fail("cordon_node")
    assert await run_with_saga(scripted) == ["look", "cordon"]
    assert scripted.script.calls[2:] == ["restore_pod_disruption_budget", "uncordon_node"]
    assert scripted.script.inputs["restore_pod_disruption_budget"]["backup"] == BACKUP.model_dump()
