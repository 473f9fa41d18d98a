"""The cases of a replacement that follows the runbook."""

from replace_etcd.models import changed
from replace_etcd.models.data_volume import EmptyDir, HostPath
from replace_etcd.models.phase import Phase
from replace_etcd.models.request import SignedReason
from replace_etcd.models.reset import ResetExamined
from replace_etcd.models.steps import (
    EarlierChanges,
    LeftInPlace,
    MemberRemoved,
    MembersSeen,
    NodeTaken,
    RemovalSettled,
    StepResult,
)
from tests.support.scripted.script import TARGET, VOTERS
from tests.unit.wiring.in_memory_temporal import Fails, meanwhile, person, request, results
from tests.unit.wiring.runs import SWEEPS, cases, disturbed_by
from tests.unit.wiring.situations.cluster import LAST, ONE_DOWN
from tests.unit.wiring.situations.replacement_runs import (
    REFUSES,
    RESUMED,
    plan_with,
    preflight,
    replacement,
    resumes,
)
from tests.unit.wiring.world import InTurn, target


def forgotten(furthest, **fields):
    """What the record shows after a reset: an earlier run has begun, and the pod was on another node."""
    return ResetExamined(
        furthest=furthest, replacement=changed(TARGET, node="node-3"), previous_run_ids=["earlier"], **fields
    )


CASES = [
    *cases(
        "runbook",
        replacement,
        sweeps=SWEEPS,
        also=RESUMED
        | {
            "a dry run": [request(dry_run=True)],
            "the plan refuses": [results(preflight=REFUSES)],
            "the drain has options": [
                request(force_drain=True, delete_emptydir_data=False, require_snapshot=True)
            ],
            "the budget is kept": [request(pod_disruption_budget="keep", drain="replica")],
            "the budget is kept, and the node is drained": [request(pod_disruption_budget="keep")],
            "the cordon fails without the node's lock": [
                request(pod_disruption_budget="keep", drain="replica"),
                meanwhile(cordon_node=Fails()),
            ],
            "the plan evicts only the replica": [target(drain_mode="replica")],
            "the claim admits one pod": [target(claim_is_exclusive=True)],
            "a survivor shares the node": [target(shares_node=True)],
            "the member has raised an alarm": [
                results(
                    remove_member=MemberRemoved(
                        members=[], alarm_stands=True, snapshot_loss="the snapshot is gone"
                    )
                )
            ],
            "the snapshot may be gone at the end": [
                results(
                    verify_replacement=MembersSeen(members=VOTERS, snapshot_doubt="another worker has it")
                )
            ],
            "it waits for the node": [results(take_node=InTurn(NodeTaken(waited=True), NodeTaken()))],
            "the pod moves during that wait": [
                results(
                    take_node=NodeTaken(waited=True), preflight=InTurn(preflight, plan_with(node="node-3"))
                )
            ],
            "the node dies during that wait": [
                results(
                    take_node=InTurn(NodeTaken(waited=True), NodeTaken()),
                    preflight=InTurn(preflight, plan_with(node_ready=False), preflight),
                ),
                person("retry"),
            ],
            "the removal does not start": [meanwhile(remove_member=Fails("RemovalDidNotStart"))],
            "the removal is lost": [
                meanwhile(remove_member=Fails("OutcomeUnknown")),
                results(settle_removal=RemovalSettled(may_be_sent=False)),
            ],
            "the removal is applied after all": [
                meanwhile(remove_member=Fails("OutcomeUnknown")),
                results(settle_removal=RemovalSettled(may_be_sent=True, is_removed=True)),
            ],
            "the removal stays unknown after a retry": [
                meanwhile(remove_member=Fails("OutcomeUnknown")),
                person("retry"),
            ],
            "the removal is lost by the retry": [
                meanwhile(remove_member=Fails("OutcomeUnknown")),
                person("retry"),
                results(
                    settle_removal=InTurn(RemovalSettled(may_be_sent=True), RemovalSettled(may_be_sent=False))
                ),
            ],
            "the snapshot is lost once": [
                meanwhile(remove_member=Fails("SnapshotGone")),
                results(settle_removal=RemovalSettled(may_be_sent=False)),
            ],
            "the snapshot is always lost": [
                results(remove_member=Fails("SnapshotGone"), settle_removal=RemovalSettled(may_be_sent=False))
            ],
            "the snapshot is lost after the command": [meanwhile(remove_member=Fails("SnapshotGone"))],
            "the utility Pod is always lost": [results(clean_data_directory=Fails("UtilityPodGone"))],
            "the utility Pod stays": [meanwhile(clean_data_directory=Fails(), delete_utility_pod=Fails())],
            "the record is lost before the hold": [
                meanwhile(clean_data_directory=Fails(), delete_utility_pod=Fails("LockLost"))
            ],
            "nobody answers the hold": [meanwhile(add_member=Fails()), person("nothing")],
            "the hold is cancelled": [meanwhile(add_member=Fails()), person("cancel")],
            "the plan refuses after a retry": [
                meanwhile(add_member=Fails()),
                person("retry"),
                results(preflight=InTurn(preflight, REFUSES)),
            ],
            "it is cancelled": [meanwhile(drain_node="cancel")],
            "the rollback loses the record": [meanwhile(drain_node=Fails(), uncordon_node=Fails("LockLost"))],
            "the rollback leaves something": [
                meanwhile(drain_node=Fails()),
                results(
                    restore_flag_and_strategy=LeftInPlace.of("OnDelete stays"),
                    delete_replacement_record=StepResult(etcd=changed(ONE_DOWN, missing=[LAST])),
                ),
            ],
            "the rollback learns of earlier changes": [
                meanwhile(claim_replacement_record=Fails(), delete_replacement_record=Fails("MoreToPutBack"))
            ],
            "the rollback learns of a removal": [
                meanwhile(claim_replacement_record=Fails(), delete_replacement_record=Fails("MoreToPutBack")),
                results(
                    recall_what_was_begun=EarlierChanges(
                        target=TARGET, can_roll_back=False, furthest=Phase.CLEANING, is_removed=True
                    )
                ),
            ],
            "the record shows a forgotten removal": [
                meanwhile(cordon_node=Fails("RemovalForgotten")),
                results(settle_removal=RemovalSettled(may_be_sent=True)),
            ],
            "a reset has forgotten a stop": [
                meanwhile(drain_node="reset"),
                results(examine_reset=ResetExamined(furthest=Phase.DRAINING, stop=SignedReason(by="ann"))),
            ],
            "a second member is removed": [
                target(follows_earlier_removal=True),
                meanwhile(cordon_node="abort"),
            ],
            "the second removal does not start": [
                target(follows_earlier_removal=True),
                meanwhile(remove_member=Fails("RemovalDidNotStart")),
            ],
            "the second removal is lost": [
                target(follows_earlier_removal=True),
                meanwhile(remove_member=Fails()),
                results(settle_removal=RemovalSettled(may_be_sent=False)),
            ],
            "a reset comes before the removal": [meanwhile(drain_node="reset")],
            "a reset comes after the removal": [meanwhile(add_member="reset")],
            "a reset comes after the addition, and the plan refuses": [
                meanwhile(promote_member="reset"),
                results(preflight=InTurn(preflight, REFUSES)),
            ],
            "a reset comes before the removal, and the plan refuses": [
                meanwhile(drain_node="reset"),
                results(preflight=InTurn(preflight, REFUSES)),
            ],
            "a reset has forgotten a removal that was sent": [
                meanwhile(drain_node="reset"),
                results(examine_reset=forgotten(Phase.REMOVING), preflight=InTurn(preflight, REFUSES)),
            ],
            "a reset has forgotten a removal that was applied": [
                meanwhile(drain_node="reset"),
                results(examine_reset=forgotten(Phase.CLEANING), preflight=InTurn(preflight, REFUSES)),
            ],
            "a reset to the first plan finds a record": [
                meanwhile(preflight="reset"),
                results(examine_reset=forgotten(Phase.DRAINING)),
            ],
            "a reset to the first plan has forgotten a stop": [
                meanwhile(preflight="reset"),
                results(examine_reset=forgotten(Phase.DRAINING, stop=SignedReason(by="ann"))),
            ],
            "a reset to the first plan has forgotten a stop after the removal": [
                meanwhile(preflight="reset"),
                results(examine_reset=forgotten(Phase.CLEANING, stop=SignedReason(by="ann"))),
            ],
            "a reset comes after the end": [
                meanwhile(drain_node="reset"),
                results(examine_reset=ResetExamined()),
            ],
            "a reset cannot be examined": [meanwhile(drain_node="reset"), results(examine_reset=Fails())],
            "the rollback learns of another target": [
                meanwhile(claim_replacement_record=Fails(), delete_replacement_record=Fails("MoreToPutBack")),
                results(
                    recall_what_was_begun=EarlierChanges(
                        target=changed(TARGET, node="node-3"), can_roll_back=True, furthest=Phase.DRAINING
                    )
                ),
            ],
            "a resumed rollback loses the record": [
                resumes(Phase.PROTECTING),
                meanwhile(take_snapshot=Fails(), settle_removal=Fails("LockLost")),
            ],
            "the plan is aborted after a wait": [
                results(
                    take_node=NodeTaken(waited=True),
                    preflight=InTurn(preflight, disturbed_by("abort", preflight)),
                )
            ],
            "the plan after a lost Pod is aborted": [
                meanwhile(take_snapshot=Fails("UtilityPodGone")),
                results(preflight=InTurn(preflight, disturbed_by("abort", preflight))),
            ],
            "the budget is kept, and the plan does not drain": [
                request(pod_disruption_budget="keep", drain="auto"),
                target(drain_mode="replica"),
            ],
            "the request has its own limits": [request(limits={"hold": 60}), meanwhile(add_member=Fails())],
            "it is aborted during the plan": [meanwhile(preflight="abort")],
            "it is aborted during the plan of a resumed run": [
                resumes(Phase.CLEANING),
                results(preflight=disturbed_by("abort", preflight)),
            ],
            "a reset comes after the removal, and the plan refuses once": [
                meanwhile(add_member="reset"),
                results(preflight=InTurn(preflight, REFUSES, preflight)),
                person("retry"),
            ],
        },
    ),
    *cases(
        "runbook_without_claim",
        replacement,
        target(pod_volume=HostPath(path="/data")),
        also={
            "in an emptyDir": [target(pod_volume=EmptyDir(name="data"))],
            "it resumes the wipe": [resumes(Phase.CLEANING)],
            "it resumes the addition": [resumes(Phase.ADDING)],
        },
    ),
]
