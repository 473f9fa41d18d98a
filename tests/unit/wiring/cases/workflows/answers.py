"""The cases of answers that come too early, twice, from an earlier page, unverified, or together with a reset."""

import asyncio

from replace_etcd.models.phase import Phase
from replace_etcd.models.request import SignedReason
from replace_etcd.models.reset import ResetExamined
from replace_etcd.models.steps import ApprovalChecked, StepResult
from tests.unit.wiring.in_memory_temporal import (
    Fails,
    meanwhile,
    only_the_run_id_shows_a_reset,
    person,
    planned,
    request,
    results,
)
from tests.unit.wiring.runs import cases, disturbed_by
from tests.unit.wiring.situations.replacement_runs import dead, plan_with, preflight, replacement
from tests.unit.wiring.world import InTurn, both

asks = request(require_approval=True)
wipe_fails = results(clean_data_directory=Fails())
stays_dead = both(dead, results(preflight=plan_with(node="node-2", node_ready=False, pod_uid="uid-1")))
verified = both(
    planned(needs_verified_approval=True), results(check_approval=ApprovalChecked(is_verified=True))
)
not_verified = both(verified, results(check_approval=ApprovalChecked()))
was_stopped = results(examine_reset=ResetExamined(stop=SignedReason(by="ann")))
record_is_gone = results(examine_reset=ResetExamined())


async def verified_slowly(*_):
    return await asyncio.sleep(60, ApprovalChecked(is_verified=True))


CASES = cases(
    "answers",
    replacement,
    sweeps=[],
    also={
        **{
            f"the plan gets {answers}": [asks, person(answers)]
            for answers in (
                "approve & approve",
                "approve & decline",
                "decline & approve",
                "decline & decline",
                "approve, by signal",
                "decline, by signal",
                "abort, by signal",
                "approve, on this page",
                "approve, on an earlier page",
            )
        },
        **{
            f"{answer} comes before its question": [asks, meanwhile(preflight=answer), person("decline")]
            for answer in ("approve", "approve, by signal", "decline", "retry", "off")
        },
        "the plan is declined while the approver is verified": [
            asks,
            verified,
            results(check_approval=verified_slowly),
            person("approve & decline"),
        ],
        "a hold is abandoned while a retry is verified": [wipe_fails, verified, person("retry & abandon")],
        "a signal cannot be verified": [asks, verified, person("approve, by signal")],
        "a retry is not verified": [wipe_fails, not_verified, person("retry")],
        "a confirmation is not verified": [dead, not_verified, person("off")],
        "a hold gets two answers": [wipe_fails, person("abandon & retry")],
        "a hold gets signals": [wipe_fails, person("retry, by signal", "abandon, by signal")],
        "a node is confirmed after the run was abandoned": [dead, person("abandon & off")],
        "a node is confirmed twice": [dead, person("off, by signal & off, and taint")],
        "a node stays dead after a retry": [stays_dead, person("retry")],
        "a node stays dead after a confirmation": [stays_dead, person("off")],
        "a reset repeats a retry": [wipe_fails, person("retry & reset"), results(stand_guard=StepResult())],
        "a reset repeats a confirmation": [dead, person("off & reset")],
        "a reset goes back to the first task": [only_the_run_id_shows_a_reset, was_stopped],
        "a stopped run is reset after its rollback": [meanwhile(drain_node="reset & abort"), record_is_gone],
        "a stopped run is reset after its removal and its end": [
            meanwhile(add_member="reset & abort"),
            record_is_gone,
        ],
        "a second reset finds that the record is gone": [
            results(
                preflight=InTurn(*[disturbed_by("reset", preflight)] * 2, preflight),
                examine_reset=InTurn(ResetExamined(furthest=Phase.DRAINING), ResetExamined()),
            )
        ],
    },
)
