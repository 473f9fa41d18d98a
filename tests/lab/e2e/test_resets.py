"""Resets on real etcd: to every workflow task of a run that has ended, and in each phase of a run that has not."""

import asyncio
import re
from functools import partial

import pytest

from lab.fixture.names import NAMESPACE
from lab.options import LabOptions
from replace_etcd.audit.store import AuditStore
from replace_etcd.audit.summary import summary_of
from replace_etcd.models.phase import Phase
from replace_etcd.models.result import ReplacementResult
from tests.support import waiting
from tests.support.audit.own_audit import AUDIT, kept_audit
from tests.support.product import WITHIN, product_in_lab, replaced, until
from tests.support.recoveries.recovery import next_question, read, start_recovery
from tests.support.recoveries.repairs import LAST, WRONG, Troubles
from tests.support.remedies.diagnosing import advises, diagnosed_when, has_next_action
from tests.support.temporal.resets import (
    completed_after,
    completed_tasks,
    reset_to,
    tasks_that_scheduled,
)

pytestmark = [
    pytest.mark.needs("namespaces", "kubernetes"),
    pytest.mark.tier("all"),
    pytest.mark.timeout(2400),
]
OPTIONS = LabOptions(kubernetes="real", pod_management="Parallel")
CHANGE_NOTHING = {
    *(
        "examine_reset",
        "preflight",
        "plan_recovery",
        "confirm_recovery_plan",
        "look_after_etcd",
        "copy_snapshot",
    ),
    *("append_audit_events", "send_notification", "request_cancellation"),
}
MOMENT = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d"
ABORTED_AFTER = {"runbook": "cordon_node", "in-place": "hold_failed_pod", "repair": "confirm_recovery_plan"}


@pytest.fixture
async def product(tmp_path):
    settings = {"REPLACE_ETCD_SNAPSHOT_DIR": str(tmp_path), **kept_audit(tmp_path)}
    async with product_in_lab(OPTIONS, tmp_path, **settings) as running:
        yield running


async def break_etcd(product, procedure):
    if procedure == "repair":
        await Troubles(product).roll_out_wrong_option()
        await diagnosed_when(product.lab.kubeconfig, NAMESPACE, advises("roll back"))
    else:
        await product.destroy()


async def approved_run(product, procedure):
    if procedure == "repair":
        started = await start_recovery(product)
    else:
        started = await product.start(procedure=procedure, require_approval=True)
    run = handle_of(product, started.id, started.first_execution_run_id)
    asked = await next_question(product, run)
    assert asked.waiting_for == "approval", asked.reason
    await approve_plan(run, asked)
    return run


async def approve_plan(run, asked):
    await run.execute_update(
        "approve", {"approver": "ann"} | ({"confirm": asked.confirm} if asked.confirm else {})
    )


def handle_of(product, workflow_id, run_id):
    return product.client.get_workflow_handle(workflow_id, run_id=run_id, result_type=ReplacementResult)


async def outcome_of(product, run):
    async with asyncio.timeout(WITHIN):
        await asyncio.gather(run.result(), return_exceptions=True)
    return (await product.progress(run)).outcome


def audit_of(product, run):
    details = AuditStore.open(product.environment[AUDIT]).show(run.run_id)
    return details, summary_of(details)


async def reset_to_every_task(product, run, ended_as):
    """Every second reset repeats the answers, as Temporal does by default."""
    before = await product.cluster_state()
    ended_at = f"{(await run.describe()).close_time:%Y-%m-%d %H:%M:%S}"

    async def is_unchanged():
        return await product.cluster_state() == before

    points = await completed_tasks(run)
    for number, point in enumerate(points):
        reapplies = number % 2 == 0
        run_id = await reset_to(product.client, run.id, point, run_id=run.run_id, reapplies=reapplies)
        again = handle_of(product, run.id, run_id)
        outcome = await outcome_of(product, again)
        details, summary = audit_of(product, again)
        where = f"reset to event {point}: {outcome}, {summary}"
        assert {*await completed_after(again, point)} <= CHANGE_NOTHING, where
        await waiting.until(is_unchanged, 60)  # an interrupted preflight still deletes its trial Pod
        had_result = details.replacement.finished_at < details.resets[0].started_at
        assert outcome == (ended_as if had_result or ended_as == "cancelled" else "refused"), where
        assert details.replacement.outcome == outcome, where
        assert summary.changed == ["nothing"], where
        assert "somebody reset the workflow" in summary.requested[-1], where
        assert [plan.at for plan in details.plans] == sorted(plan.at for plan in details.plans), where
        assert summary.approved[0] == "nobody" or summary.approved[0].startswith("ann"), where
        assert ("carol" in summary.approved[-1]) is (ended_as == "cancelled"), where
        assert all(moment <= ended_at for moment in re.findall(MOMENT, str(summary.approved))), where
    print(f"{len(points)} resets of a run that has ended as {ended_as}")  # noqa: T201


@pytest.mark.parametrize("procedure", ABORTED_AFTER)
async def test_no_reset_of_an_aborted_or_a_finished_run_changes_anything(product, procedure):
    await break_etcd(product, procedure)
    aborted = await approved_run(product, procedure)
    await product.until_step_done(aborted, ABORTED_AFTER[procedure])
    await aborted.execute_update("abort", {"by": "carol", "reason": "not now"})
    assert await outcome_of(product, aborted) == "cancelled"
    await reset_to_every_task(product, aborted, "cancelled")

    if procedure == "repair" and WRONG not in (await Troubles(product).container())["args"]:
        await break_etcd(product, procedure)  # the change had helped before the abort, and so it stays
    await diagnosed_when(product.lab.kubeconfig, NAMESPACE, has_next_action("replace", "repair"))
    finished = await approved_run(product, procedure)
    outcome = await outcome_of(product, finished)
    assert outcome in ("replaced", "recovered")
    await reset_to_every_task(product, finished, outcome)


async def phase_among(product, run, phases):
    progress = await product.progress(run)
    assert (progress.outcome, progress.waiting_for) == (None, None), progress.reason
    return progress.phase in phases and progress.phase


@pytest.mark.parametrize("procedure", ["runbook", "in-place"])
async def test_replacement_that_is_reset_in_each_phase_still_replaces(product, procedure):
    await break_etcd(product, procedure)
    run = await approved_run(product, procedure)
    await product.until_step_done(run, "claim_replacement_record")
    (point,) = await tasks_that_scheduled(run, "claim_replacement_record")
    phases = [Phase.DRAINING, Phase.SNAPSHOTTING, Phase.CLEANING, Phase.REJOINING]
    while phases:
        reached = await until(partial(phase_among, product, run, phases))
        phases = phases[phases.index(reached) + 1 :]
        run = handle_of(product, run.id, await reset_to(product.client, run.id, point))
    replaced(await product.result(run), await product.judgement())
    assert audit_of(product, run)[1].approved[0].startswith("ann")


async def test_repair_that_is_reset_after_its_change_cures_etcd(product):
    await break_etcd(product, "repair")
    run = await approved_run(product, "repair")
    await product.until_step_done(run, "change_template")
    (point,) = await tasks_that_scheduled(run, "change_template")
    run = handle_of(product, run.id, await reset_to(product.client, run.id, point))
    if (asked := await next_question(product, run)).waiting_for == "approval":
        await approve_plan(run, asked)
    assert await outcome_of(product, run) in ("recovered", "refused")  # refused if the change has helped
    await until(lambda: read(product, LAST))
    troubles = Troubles(product)
    assert WRONG not in (await troubles.container())["args"]
    assert not await troubles.notes()
