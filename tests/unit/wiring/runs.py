"""The cases of the workflows. In a *sweep*, each step of the usual case in turn is disturbed."""

import asyncio
from dataclasses import dataclass

from temporalio.exceptions import ApplicationError, ChildWorkflowError

from replace_etcd.models import changed
from replace_etcd.models.data_volume import EmptyDir, HostPath
from replace_etcd.models.etcd_diagnosis import Cause, Cure, MemberDiagnosis
from replace_etcd.models.failed_replicas import ApprovedPlan, ReplicaEvent, RunningReplacements, digest
from replace_etcd.models.failure import Failure
from replace_etcd.models.healer import Healer
from replace_etcd.models.janitor import JanitorAction, RecordsFound, RecoveryTakenOver, Restored, TakenOver
from replace_etcd.models.notice import WaitReason
from replace_etcd.models.phase import IRREVERSIBLE, Phase
from replace_etcd.models.plan import DrainedPod, Impact, Resume
from replace_etcd.models.recovery import Action, LostNode, PasswordChange, Procedure, Renaming
from replace_etcd.models.recovery_steps import (
    MembersObserved,
    PlanConfirmed,
    QuorumReached,
    SourceConfirmed,
    SwitchedVolumes,
    TargetUpdated,
    Verified,
)
from replace_etcd.models.repair import Repair, Space
from replace_etcd.models.repair_steps import CompactionDone, Defragmented, Restarted, TemplateChanged
from replace_etcd.models.request import Approval, NodeDown, SignedReason
from replace_etcd.models.reset import ResetExamined
from replace_etcd.models.result import Outcome, ReplacementResult
from replace_etcd.models.steps import (
    ApprovalChecked,
    Deletion,
    EarlierChanges,
    LeftInPlace,
    MemberRemoved,
    MembersSeen,
    NodeTaken,
    PreflightResult,
    RemovalSettled,
    SnapshotTaken,
    SnapshotToCopy,
    StepResult,
    UtilityPodReady,
)
from replace_etcd.models.survey import Replacement
from replace_etcd.runs.replacement_effects import digest_of_effects
from tests.support.scripted.script import BACKUP, PLAN, REFUSING, TARGET, VOTERS, Script
from tests.unit.wiring import steps_of_recovery
from tests.unit.wiring.in_memory_temporal import (
    ENDLESS,
    Fails,
    Run,
    meanwhile,
    person,
    planned,
    request,
    results,
)
from tests.unit.wiring.situations import FIRST, LAST, NAMESPACE, ONE_DOWN, PODS, REPLICA, SNAPSHOT
from tests.unit.wiring.steps_of_recovery import (
    ADDITION,
    DIAGNOSIS,
    HELD_BACK,
    IMAGE,
    OPTION,
    PROBE,
    REFUSED,
    member_is,
    part,
)
from tests.unit.wiring.steps_of_replacement import OTHER
from tests.unit.wiring.transcript import Named
from tests.unit.wiring.world import InTurn, both, target
from workflows.recover_etcd import RecoverEtcd
from workflows.replace_etcd_replica import ReplaceEtcdReplica
from workflows.replace_failed_replicas import ReplaceFailedReplicas
from workflows.restore_interrupted import RestoreInterruptedReplacement

SWEEPS = {"fails": Fails(), "is aborted": "abort", "loses the record": Fails("LockLost"), "is reset": "reset"}


@dataclass(frozen=True)
class Case:
    procedure: str
    name: str
    given: tuple
    sweep: str = ""

    def __str__(self):
        return f"{self.procedure}: {self.name}"

    @property
    def subject(self):
        return f"workflows/{self.procedure}"

    @property
    def usual(self):
        return f"{self.procedure}: as usual"

    def transcript(self):
        undisturbed = Run().run(self)
        if not self.sweep:
            return undisturbed.lines
        lines = []
        for number, step in enumerate(undisturbed.steps, start=1):
            run = Run().run(self, {number: SWEEPS[self.sweep]})
            later = run.steps[number:]
            words = ["the usual steps"] if later == undisturbed.steps[number:] else later
            is_cancelled = f"{step} is cancelled" in run.lines
            lines.append(
                f"{step}{' (cancelled)' * is_cancelled}: {', '.join(words) or 'no step'}; {run.result.outcome.value}"
            )
        return lines


def cases(subject, *usual, also=None, sweeps=("fails", "is aborted")):
    return [
        Case(subject, "as usual", usual),
        *(Case(subject, name, (*usual, *more)) for name, more in (also or {}).items()),
        *(Case(subject, f"each step {name}", usual, name) for name in sweeps),
    ]


def examine_reset(run, _):
    kind = "recovery" if run.workflow is RecoverEtcd else "replacement"
    return ResetExamined(furthest=run.record, **({kind: run.target} if run.record else {}))


def preflight(run, _):
    """Plan from what the steps have done so far."""
    now, resume = run.target, run.plan.get("resume")
    if now.volume_to_leave and "release_volume_claim" in run.done:
        now = changed(now, volume_to_leave="", node="node-4", node_ready=True, has_moved=True)
    if "delete_pod_of_dead_node" in run.done and not now.volume_to_leave:
        now = changed(now, node="node-4", node_ready=True, pod_uid="uid-moved")
    if "verify_replacement" in run.done and now.other_members:
        now = changed(now.each_replica[1], other_members=[], follows_earlier_removal=True, is_removed=True)
        return PreflightResult(plan=changed(PLAN, target=now, resume=Resume(step=Phase.CLEANING, why="")))
    for step, phase in {
        "remove_member": Phase.CLEANING,
        "clean_data_directory": Phase.ADDING,
        "add_member": Phase.REJOINING,
    }.items():
        if step in run.done:
            now, resume = (
                changed(now, is_removed=True),
                Resume(step=phase, why="", new_member_id="b2" if step == "add_member" else None),
            )
    return PreflightResult(plan=changed(PLAN, **run.plan | {"target": now, "resume": resume}))


def plan_with(plan=None, /, **changes):
    def result(run, input):
        found = preflight(run, input).plan
        return PreflightResult(
            plan=changed(found, **{"target": changed(found.target, **changes)} | (plan or {}))
        )

    return result


def replacement(run):
    run.workflow, run.target = ReplaceEtcdReplica, TARGET
    run.request = {"user_cluster": NAMESPACE, "failed_replica": REPLICA}
    run.plan = {
        "silent_seconds": 5.0,
        "drained": [
            DrainedPod(namespace="web", name="app", uid="1", evict=True),
            DrainedPod(namespace="web", name="agent", uid="2", evict=False),
        ],
    }
    run.results = Script().answers | {
        "preflight": preflight,
        "examine_reset": examine_reset,
        "take_snapshot": SnapshotTaken(snapshot=SNAPSHOT),
        "copy_snapshot": SnapshotTaken(snapshot=SNAPSHOT),
        "settle_removal": lambda run, _: RemovalSettled(
            may_be_sent="remove_member" in run.steps, is_removed="remove_member" in run.done
        ),
        **dict.fromkeys(("stand_guard", "look_after_etcd", "let_survivors_start"), ENDLESS),
    }


def resumes(phase, **fields):
    is_removed = phase is not Phase.PROTECTING
    return both(
        planned(resume=Resume(step=phase, why="", previous_run_ids=["earlier"], backup=BACKUP, **fields)),
        target(is_removed=is_removed),
    )


def child_of(approved_target=None, **fields):
    def given(run):
        approved = approved_target or run.target
        run.parent = Named("", workflow_id="parent")
        run.arguments = [
            ApprovedPlan(
                digest=digest(approved),
                digest_without_node=digest_of_effects(approved),
                approval=Approval(approver="ann"),
                **fields,
            )
        ]

    return given


def after(seconds, result):
    return lambda *_: asyncio.sleep(seconds, result)


REFUSES = PreflightResult(plan=REFUSING)
TO_COPY = SnapshotToCopy(
    user_cluster=NAMESPACE, pod="ours", pod_uid="1", containers=[], path_in_pod="/a.db", snapshot=SNAPSHOT
)
MORE_EVICTIONS = {"drained": [DrainedPod(namespace="web", name="other", uid="3", evict=True)]}
in_place = target(in_place=True, learner_pod_comes_first=True, service_to_widen="kube-etcd")
approval = request(require_approval=True)
dead = target(node_ready=False, node_lease="then", volume_can_move=True)
moves = both(
    request(new_volume=True), target(volume_to_leave="pv-1", trial_claim="next", utility_node="node-1")
)
RESUMED = {
    "it resumes before the removal": [resumes(Phase.PROTECTING)],
    "it resumes before the removal, and fails": [resumes(Phase.PROTECTING), meanwhile(take_snapshot=Fails())],
    "it resumes the wipe, with an alarm": [resumes(Phase.CLEANING, alarm_stands=True)],
    "it resumes the wipe, and fails": [resumes(Phase.CLEANING), meanwhile(clean_data_directory=Fails())],
    "it resumes the addition": [resumes(Phase.ADDING)],
    "it resumes with the new member": [resumes(Phase.REJOINING, new_member_id="b2")],
    "the wipe fails, and is retried": [meanwhile(clean_data_directory=Fails()), person("retry")],
    "the removal gives no answer": [meanwhile(remove_member=Fails("OutcomeUnknown"))],
    "the old data is kept": [
        target(keeps_old_data=True),
        results(
            **dict.fromkeys(
                ("create_utility_pod", "create_learner_pod"), UtilityPodReady(uid="1", keeps_history=True)
            )
        ),
    ],
}

REPLACEMENTS = [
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
        },
    ),
    *cases(
        "runbook_without_claim",
        replacement,
        target(pod_volume=HostPath(path="/data")),
        also={
            "in an emptyDir": [target(pod_volume=EmptyDir(name="data"))],
            "it resumes the wipe": [resumes(Phase.CLEANING)],
        },
    ),
    *cases(
        "in_place",
        replacement,
        in_place,
        sweeps=SWEEPS,
        also=RESUMED
        | {
            "the image adds the member": [target(joins_by_itself=True, service_to_widen="")],
            "another member has failed": [target(other_members=[OTHER])],
            "the runbook has left a Pod": [resumes(Phase.ADDING), target(stray_utility_uid="1")],
            "an earlier release has planned it": [target(learner_pod_comes_first=False)],
            "that plan rolls back": [
                target(learner_pod_comes_first=False),
                resumes(Phase.PROTECTING),
                meanwhile(take_snapshot=Fails()),
            ],
            "nodes may not be read": [
                target(node_uid="unseen"),
                resumes(Phase.PROTECTING),
                meanwhile(take_snapshot=Fails()),
            ],
            "the snapshot is copied at once": [results(take_snapshot=SnapshotTaken(to_copy=TO_COPY))],
            "the snapshot is copied slowly": [
                results(
                    take_snapshot=SnapshotTaken(to_copy=TO_COPY),
                    copy_snapshot=after(60, SnapshotTaken(snapshot=SNAPSHOT)),
                )
            ],
            "the copy fails": [results(take_snapshot=SnapshotTaken(to_copy=TO_COPY), copy_snapshot=Fails())],
            "no copy begins without a removal": [
                results(take_snapshot=SnapshotTaken(to_copy=TO_COPY)),
                meanwhile(remove_member=Fails("RemovalDidNotStart")),
            ],
            "the hand-over fails twice": [results(hand_over_member=Fails())],
            "the etcd is deleted": [results(look_after_etcd=after(2.5, Deletion(why="it is deleted")))],
            "the etcd is deleted after the removal": [
                results(look_after_etcd=after(6.5, Deletion(why="it is deleted")))
            ],
        },
    ),
    *cases(
        "new_volume",
        replacement,
        moves,
        also={
            "in place": [in_place],
            "on request": [target(moves_on_request=True)],
            "from a dead node": [dead, person("off")],
            "the member is removed already": [resumes(Phase.CLEANING)],
        },
    ),
    *cases(
        "dead_node",
        replacement,
        in_place,
        dead,
        person("off, and taint"),
        also={
            "without the taint": [lambda run: run.person.insert(0, "off")],
            "the node returns": [
                lambda run: run.person.insert(0, "retry"),
                results(preflight=InTurn(preflight, plan_with(node_ready=True))),
            ],
            "its volume cannot move": [target(volume_can_move=False)],
            "it is abandoned after the removal": [
                lambda run: run.person.insert(0, "abandon"),
                resumes(Phase.CLEANING),
            ],
        },
        sweeps=["fails"],
    ),
    *cases(
        "approval",
        replacement,
        approval,
        sweeps=[],
        also={
            "it is declined": [person("decline")],
            "nobody answers": [person("nothing")],
            "it is aborted": [person("abort")],
            "it is aborted after an earlier removal": [person("abort"), resumes(Phase.CLEANING)],
            "the answer is for a hold": [person("retry")],
            "the worker insists": [request(require_approval=False), planned(needs_approval=True)],
            "the approver is verified": [
                planned(needs_verified_approval=True),
                results(check_approval=ApprovalChecked(is_verified=True)),
            ],
            "the approver is not verified": [
                planned(needs_verified_approval=True),
                results(check_approval=ApprovalChecked()),
            ],
            "the plan now refuses": [results(preflight=InTurn(preflight, REFUSES))],
            "the plan now has another member": [
                results(preflight=InTurn(preflight, plan_with(member_id="b9")))
            ],
            "the plan now evicts more": [results(preflight=InTurn(preflight, plan_with(MORE_EVICTIONS)))],
            "the plan now lacks the removal": [
                results(preflight=InTurn(preflight, plan_with(is_removed=True)))
            ],
            "a resumed plan lacks the removal": [
                results(
                    preflight=InTurn(
                        preflight, plan_with({"resume": Resume(step=Phase.CLEANING, why="")}, is_removed=True)
                    )
                )
            ],
            "the plan now has another node": [
                results(preflight=InTurn(preflight, plan_with(node="node-4", node_uid="4")))
            ],
            "the plan now drains the node": [
                target(drain_mode="replica"),
                results(preflight=InTurn(preflight, plan_with(drain_mode="node"))),
            ],
            "the plan differs after a wait": [
                results(
                    take_node=NodeTaken(waited=True),
                    preflight=InTurn(preflight, preflight, plan_with(member_id="b9")),
                )
            ],
            "the plan evicts more after a wait": [
                results(
                    take_node=NodeTaken(waited=True),
                    preflight=InTurn(preflight, preflight, plan_with(MORE_EVICTIONS)),
                )
            ],
            "the plan is the same after a wait": [results(take_node=NodeTaken(waited=True))],
            "the plan differs after the removal": [
                meanwhile(add_member=Fails()),
                person("approve", "retry"),
                results(preflight=InTurn(preflight, preflight, plan_with(claim_uid="other"))),
            ],
            "the plan differs before a second removal": [
                target(follows_earlier_removal=True),
                meanwhile(cordon_node=Fails()),
                person("approve", "retry"),
                results(preflight=InTurn(preflight, preflight, plan_with(member_id="b9"))),
            ],
            "the run has moved the pod": [dead, person("approve", "off")],
            "somebody else has moved the pod": [
                dead,
                person("approve", "retry"),
                results(
                    preflight=InTurn(
                        preflight, preflight, plan_with(node="node-4", node_uid="4", node_ready=True)
                    )
                ),
            ],
            "it outlasts a reset": [meanwhile(claim_replacement_record="reset")],
            "a parent has it": [request(require_approval=False), child_of()],
            "a parent has it for another plan": [
                request(require_approval=False),
                child_of(changed(TARGET, member_id="b9")),
            ],
            "a parent has it for the pod before": [
                request(require_approval=False),
                child_of(changed(TARGET, pod_uid="before")),
            ],
            "a parent has it for the runbook": [
                request(require_approval=False),
                child_of(),
                results(preflight=InTurn(plan_with(in_place=True), preflight)),
            ],
            "a parent's is not verified": [
                request(require_approval=False),
                child_of(),
                planned(needs_verified_approval=True),
                results(check_approval=ApprovalChecked()),
            ],
            "a parent hears of a hold": [
                request(require_approval=False),
                child_of(),
                meanwhile(add_member=Fails()),
            ],
            "a parent knows that the node is off": [
                request(require_approval=False),
                dead,
                child_of(node_down=NodeDown(by="ann"), lost_lease="then"),
            ],
            "the node has answered since": [
                request(require_approval=False),
                dead,
                child_of(node_down=NodeDown(by="ann"), lost_lease="before"),
            ],
            "that knowledge is not verified": [
                request(require_approval=False),
                dead,
                child_of(node_down=NodeDown(by="ann"), lost_lease="then"),
                planned(needs_verified_approval=True),
                results(check_approval=InTurn(ApprovalChecked(is_verified=True), ApprovalChecked())),
            ],
        },
    ),
]


def updated(checks=(), **changes):
    return lambda _run, input: TargetUpdated(target=changed(input.target, **changes), checks=[*checks])


def plan_recovery(run, _):
    resume = Resume(step=run.record, why="") if run.record in IRREVERSIBLE else None
    resume = resume or (None if "delete_recovery_record" in run.done else run.plan.get("resume"))
    return PreflightResult(
        plan=changed(
            PLAN,
            **{"diagnosis": DAMAGED} | run.plan | {"target": None, "recovery": run.target, "resume": resume},
        )
    )


def recovery(procedure, **parts):
    def given(run):
        run.workflow, run.target = (
            RecoverEtcd,
            changed(steps_of_recovery.TARGET, procedure=procedure, **parts),
        )
        run.request = {"user_cluster": NAMESPACE, "action": run.target.action.value}
        examinations = (
            "examine_data",
            "find_kept_data",
            "examine_departed_data",
            "examine_password",
            "examine_repair",
            "search_for_earlier_data",
            "restore_beside_old_data",
            "keep_history",
        )
        run.results = {
            **dict.fromkeys(examinations, updated()),
            **dict.fromkeys(
                ("verify_recovery", "verify_added_members", "update_peer_urls"), Verified(members=VOTERS)
            ),
            **dict.fromkeys(
                ("verify_repair", "start_held_back_pods"),
                QuorumReached(diagnosis=changed(DIAGNOSIS, cure=Cure.NONE_NEEDED), members=VOTERS),
            ),
            "plan_recovery": plan_recovery,
            "examine_reset": examine_reset,
            "confirm_recovery_plan": PlanConfirmed(served=[FIRST]),
            "keep_source_snapshot": updated(snapshot_path="/a.db"),
            "confirm_source": SourceConfirmed(fingerprints={LAST: "log"}),
            "find_switched_volumes": SwitchedVolumes(pods=[]),
            "observe_members": MembersObserved(),
            "copy_snapshot": SnapshotTaken(snapshot=SNAPSHOT),
            "change_template": TemplateChanged(revision="r", stale={FIRST: "1"}),
            "restart_stuck_members": Restarted(served=[REPLICA], next_to_restart=[FIRST]),
            "restart_member": Restarted(served=[FIRST]),
            "plan_return_of_members": updated(addition=ADDITION),
            "compact_history": CompactionDone(pods=[FIRST, LAST]),
            "defragment_member": defragmented(1),
        }

    return given


def defragmented(mebibytes, **fields):
    return lambda _run, input: Defragmented(pod=input.pod, size=mebibytes * 2**20, **fields)


def continues(phase):
    return both(
        planned(resume=Resume(step=phase, why="", previous_run_ids=["earlier"])),
        target(snapshot_path="/a.db"),
    )


DAMAGED = changed(
    DIAGNOSIS,
    failed=[
        MemberDiagnosis(pod=pod, cause=cause, finding="")
        for pod, cause in ((FIRST, Cause.DAMAGED_DATA), (REPLICA, Cause.NETWORK))
    ],
)
LOST = changed(
    steps_of_recovery.TARGET.member(FIRST), needs_volume=True, node="", lost_node=LostNode(name="node-1")
)
lost_node = member_is(FIRST, needs_volume=True, node="", lost_node=LOST.lost_node)
suspends = target(
    repair=Repair(
        sentence="", edits=[IMAGE], suspended=[PROBE], suspended_earlier=[OPTION], is_part_of_restore=True
    )
)
copies_later = both(
    target(copies_later=True),
    results(examine_data=lambda _run, input: TargetUpdated(target=input.target, to_copy=TO_COPY)),
)
blocks = target(renaming=Renaming(changes=[]), has_pre_stop_hook=True)
switch_is_retried = both(meanwhile(switch_data=Fails()), person("approve", "retry"))
NOT_CONFIRMED = PlanConfirmed(refusals=[REFUSED])

RECOVERIES = [
    *cases(
        "restore",
        recovery(Procedure.RESTORE),
        sweeps=SWEEPS,
        also={
            "a dry run": [request(dry_run=True)],
            "a dry run beside an unfinished run": [request(dry_run=True), continues(Phase.STOPPING)],
            "the plan refuses": [planned(checks=[REFUSED])],
            "a check of another procedure refuses": [planned(checks=Impact.KEEPS_TEMPLATE.concerns(REFUSED))],
            "the examination refuses": [results(examine_data=updated([REFUSED]))],
            "the examination chooses a start": [
                results(examine_data=updated(procedure=Procedure.START_PODS, held_back=HELD_BACK))
            ],
            "that start is refused": [
                planned(checks=Impact.KEEPS_TEMPLATE.concerns(REFUSED)),
                results(examine_data=updated(procedure=Procedure.START_PODS, held_back=HELD_BACK)),
            ],
            "it is declined": [person("decline")],
            "nobody approves": [person("nothing")],
            "it is aborted instead": [person("abort")],
            "the approval no longer applies": [results(confirm_recovery_plan=NOT_CONFIRMED)],
            "a node is lost": [lost_node, person("approve", "off")],
            "nobody confirms that it is off": [lost_node, person("approve", "nothing")],
            "it is aborted at that question": [lost_node],
            "the source still serves": [target(is_provisional=True)],
            "a volume admits one pod": [member_is(FIRST, is_exclusive=True)],
            "the pods stay": [target(keeps_pods=True)],
            "the snapshot is copied later": [copies_later],
            "a member runs, and the snapshot is copied later": [copies_later, target(running_pod=FIRST)],
            "that copy rolls back": [copies_later, meanwhile(stop_clients=Fails())],
            "that copy is given up after a hold": [
                copies_later,
                meanwhile(start_members=Fails()),
                person("approve", "retry"),
            ],
            "a healer is not paused": [
                suspends,
                meanwhile(change_template=Fails("NotPaused")),
                person("approve", "retry"),
            ],
            "the approval no longer applies after that hold": [
                suspends,
                meanwhile(change_template=Fails("NotPaused")),
                person("approve", "retry"),
                results(confirm_recovery_plan=InTurn(PlanConfirmed(), NOT_CONFIRMED)),
            ],
            "an interrupted run is rolled back first": [continues(Phase.STOPPING), blocks, suspends],
            "it continues the switch": [
                continues(Phase.SWITCHING),
                results(find_switched_volumes=SwitchedVolumes(pods=[LAST])),
            ],
            "it continues a switch that has not begun, and fails": [
                continues(Phase.SWITCHING),
                meanwhile(confirm_source=Fails()),
            ],
            "it continues the start": [continues(Phase.STARTING)],
            "the switch is retried": [switch_is_retried],
            "the switch is retried without the restored data": [
                switch_is_retried,
                results(find_switched_volumes=SwitchedVolumes(pods=[], unprepared=[FIRST])),
            ],
            "a member has new writes during the switch": [
                switch_is_retried,
                person("retry"),
                results(
                    find_switched_volumes=SwitchedVolumes(pods=[LAST]),
                    confirm_source=InTurn(SourceConfirmed(), Fails("Moved")),
                ),
            ],
            "a node is lost during the switch": [
                switch_is_retried,
                person("off"),
                target(keeps_pods=True),
                results(observe_members=MembersObserved(members=[LOST], stateful_set_uid="other")),
            ],
            "nobody confirms that during the switch": [
                switch_is_retried,
                results(observe_members=MembersObserved(members=[LOST])),
            ],
            "that node returns": [
                switch_is_retried,
                person("retry"),
                results(observe_members=InTurn(MembersObserved(members=[LOST]), MembersObserved())),
            ],
            "the source has left its volume": [switch_is_retried, member_is(LAST, needs_volume=True)],
            "a volume is lost after the switch": [
                meanwhile(start_members=Fails()),
                person("approve", "retry"),
                results(observe_members=MembersObserved(members=[LOST], failed=[FIRST])),
            ],
            "only a majority serves after a retry": [
                results(verify_recovery=Fails(), observe_members=MembersObserved(failed=[FIRST])),
                person("approve", "retry"),
            ],
            "the verification is denied": [
                results(verify_recovery=Verified.of("no write was tried", members=[]))
            ],
        },
    ),
    *cases("restore_with_edits", recovery(Procedure.RESTORE), suspends, blocks, sweeps=["fails"]),
    *cases(
        "undo",
        recovery(Procedure.UNDO, action=Action.UNDO),
        also={
            "the old data is another recovery's": [
                results(find_kept_data=InTurn(updated(), updated(token="other")))
            ],
            "the old data is gone": [results(find_kept_data=InTurn(updated(), updated([REFUSED])))],
            "the switch is retried": [switch_is_retried],
            "a volume is lost": [lost_node],
            "it continues the start": [continues(Phase.STARTING)],
        },
    ),
    *cases(
        "deletion",
        recovery(Procedure.DELETE_OLD_DATA, action=Action.DELETE_OLD_DATA),
        also={"the deletion fails": [meanwhile(delete_kept_data=Fails())]},
    ),
    *cases(
        "add_members",
        recovery(Procedure.ADD_MEMBERS, addition=changed(ADDITION, departed=[REPLICA, LAST], joined=[LAST])),
        also={
            "a volume has newer data": [
                results(examine_departed_data=updated(procedure=Procedure.RESTORE, addition=None))
            ],
            "a voter has to stay in our Pod": [
                meanwhile(hand_over_added_member=Fails()),
                results(release_departed_pods=LeftInPlace.of("it stays", is_incomplete=True)),
            ],
            "the approval outlasts a reset": [meanwhile(add_learner="reset")],
            "the plan differs after a reset": [
                meanwhile(add_learner="reset"),
                results(
                    examine_departed_data=InTurn(
                        updated(), updated(addition=changed(ADDITION, departed=[FIRST]))
                    )
                ),
            ],
            "the plan lacks a member after a reset": [
                meanwhile(add_learner="reset"),
                results(
                    examine_departed_data=InTurn(
                        updated(), updated(addition=changed(ADDITION, departed=[LAST], joined=[LAST]))
                    )
                ),
            ],
            "an unapproved run is rolled back first": [continues(Phase.EXAMINING)],
        },
    ),
    *cases(
        "start_pods",
        recovery(Procedure.START_PODS, held_back=HELD_BACK),
        also={
            "the data has changed": [results(confirm_source=SourceConfirmed(fingerprints={LAST: "longer"}))],
            "a member stays down": [
                results(start_held_back_pods=QuorumReached(diagnosis=DAMAGED, members=[]))
            ],
        },
    ),
    *cases(
        "peer_urls",
        recovery(Procedure.UPDATE_PEER_URLS, renaming=Renaming(changes=[], quorum_of="c")),
        also={"the update fails": [meanwhile(update_peer_urls=Fails())]},
    ),
    *cases(
        "set_password",
        recovery(
            Procedure.SET_PASSWORD,
            service_to_widen="kube-etcd",
            password_change=PasswordChange(
                source="the Secret", stopped=[FIRST], restarted=[LAST], leaves_marker=True
            ),
        ),
        also={
            "all members stop": [
                part("password_change", stopped=PODS, restarted=[], leaves_marker=False),
                lost_node,
                person("approve", "off"),
            ],
            "that stop fails": [
                part("password_change", stopped=PODS, restarted=[], leaves_marker=False),
                meanwhile(stop_members=Fails()),
            ],
            "no member stops": [part("password_change", stopped=[]), target(service_to_widen="")],
            "more members have to stop by now": [
                results(
                    examine_password=InTurn(
                        updated(), updated(password_change=PasswordChange(source="the Secret", stopped=PODS))
                    )
                )
            ],
            "a check refuses by now": [results(examine_password=InTurn(updated(), updated([REFUSED])))],
            "the verification fails": [meanwhile(verify_password=Fails())],
        },
    ),
    *cases(
        "repair",
        recovery(
            Procedure.CHANGE_TEMPLATE,
            repair=Repair(
                sentence="mend",
                edits=[IMAGE],
                suspended=[PROBE],
                suspended_earlier=[OPTION],
                failed=[REPLICA],
                restarted=[LAST],
            ),
        ),
        also={
            "all restart together": [part("repair", together=True)],
            "root has to ask, and the volumes are searched": [
                part("repair", needs_root=True, needs_search=True, has_no_data=True)
            ],
            "only suspensions are left": [
                target(repair=Repair(sentence="finish", suspended_earlier=[PROBE]))
            ],
            "only the strategy is left": [target(repair=Repair(sentence="finish"))],
            "the suspensions stay": [
                results(change_template=InTurn(TemplateChanged(revision="r"), TemplateChanged()))
            ],
            "the change is reverted, and made again": [
                target(healers=[Healer(name="Argo CD")]),
                meanwhile(restart_member=Fails("ChangeReverted")),
                person("approve", "retry"),
            ],
            "a healer is not paused, and the run is abandoned": [
                meanwhile(change_template=Fails("NotPaused"))
            ],
            "a healer is not paused, and the run is aborted": [
                meanwhile(change_template=Fails("NotPaused")),
                person("approve", "abort"),
            ],
            "a pause is stated": [meanwhile(change_template=Fails("NotPaused")), person("approve", "retry")],
            "a hook removes a member": [
                results(restart_member=InTurn(Restarted(departed=[FIRST]), Restarted()))
            ],
            "that member cannot be added": [
                results(restart_member=Restarted(departed=[FIRST]), examine_departed_data=updated([REFUSED]))
            ],
            "its addition fails": [
                results(restart_member=Restarted(departed=[FIRST]), start_learner=Fails())
            ],
            "the cause is not cured": [
                results(
                    verify_repair=QuorumReached(
                        diagnosis=DAMAGED, members=[], uncured=Failure(cause="it still fails")
                    )
                )
            ],
        },
    ),
    *cases(
        "free_space",
        recovery(
            Procedure.FREE_SPACE,
            repair=Repair(
                sentence="free",
                down=[REPLICA],
                space=Space(
                    quota=8 * 2**20, higher_quota=2**24, edits=[OPTION], suspended=[PROBE], together=True
                ),
            ),
        ),
        also={
            "live data fills the quota": [results(defragment_member=defragmented(8))],
            "a defragmentation is dangerous": [
                results(defragment_member=defragmented(8, why_not="no memory", is_dangerous=True))
            ],
            "a volume has no room": [results(defragment_member=defragmented(8, why_not="no room"))],
            "the quota cannot be raised": [
                part("repair", space=Space(quota=9 * 2**20, why_not_raised="it is the largest")),
                results(defragment_member=defragmented(8.5)),
            ],
            "the template has the higher quota": [
                part("repair", failed=[LAST], space=Space(quota=8 * 2**20, higher_quota=2**24)),
                results(defragment_member=defragmented(8), restart_member=Restarted(served=[FIRST])),
            ],
            "a defragmentation fails": [meanwhile(defragment_member=Fails())],
        },
    ),
]


def janitor(furthest, verdict=JanitorAction.INTERRUPTED, of=TARGET):
    def given(run):
        run.workflow, run.target, run.request = RestoreInterruptedReplacement, of, {"user_cluster": NAMESPACE}
        found = Restored(
            user_cluster=NAMESPACE,
            verdict=verdict,
            workflow_id="ended",
            first_run_id="earlier",
            phase=furthest,
            furthest=furthest,
            action=getattr(of, "action", None),
        )
        taken = {"target": of, "furthest": furthest, "previous_run_ids": ["earlier"]}
        run.results = {
            "find_interrupted_replacements": RecordsFound(records=[found]),
            "take_over_record": lambda *_: TakenOver(backup=BACKUP, **taken),
            "take_over_recovery": lambda *_: RecoveryTakenOver(**taken),
            "settle_removal": RemovalSettled(may_be_sent=True),
            "let_go_of_deleted_etcd": Deletion(why="it is deleted"),
        }

    return given


def of_recovery(procedure=Procedure.RESTORE, **parts):
    return changed(steps_of_recovery.TARGET, procedure=procedure, **parts)


def sweep(run):
    run.request.clear()


REPAIRING = of_recovery(Procedure.FREE_SPACE, repair=Repair(sentence=""), addition=ADDITION)
JANITOR = cases(
    "janitor",
    janitor(Phase.DRAINING),
    sweeps=[],
    also={
        "in place": [
            janitor(
                Phase.DRAINING,
                of=changed(TARGET, in_place=True, learner_pod_comes_first=True, trial_claim="next"),
            )
        ],
        "a removal may be sent": [janitor(Phase.REMOVING)],
        "a removal is lost": [
            janitor(Phase.REMOVING),
            results(settle_removal=RemovalSettled(may_be_sent=False)),
        ],
        "an earlier removal is applied": [
            janitor(Phase.REMOVING),
            results(settle_removal=RemovalSettled(may_be_sent=True, only_an_earlier_one=True)),
        ],
        "the member is removed": [janitor(Phase.CLEANING)],
        "another run is faster": [meanwhile(take_over_record=Fails("LockLost"))],
        "it ignores a cancellation": [meanwhile(take_over_record="cancel")],
        "the etcd is deleted": [
            lambda run: run.results.update(
                find_interrupted_replacements=changed(
                    run.results["find_interrupted_replacements"], is_deleted=True
                )
            )
        ],
        **{
            f"a sweep finds a run that is {each.value}": [janitor(Phase.DRAINING, each), sweep]
            for each in (JanitorAction.INTERRUPTED, JanitorAction.STUCK, JanitorAction.RUNNING)
        },
        **{
            f"a takeover of a run that is {each.value}": [
                janitor(Phase.DRAINING, each),
                request(take_over="it is lost"),
            ]
            for each in (
                JanitorAction.UNKNOWN,
                JanitorAction.STUCK,
                JanitorAction.CONCLUDED,
                JanitorAction.RUNNING,
            )
        },
        "the run is unknown": [janitor(Phase.DRAINING, JanitorAction.UNKNOWN)],
        "a restore before the switch": [janitor(Phase.STOPPING, of=of_recovery(snapshot_path="/a.db"))],
        "a restore after the switch": [janitor(Phase.SWITCHING, of=of_recovery())],
        "a restore that has ended": [
            janitor(Phase.SWITCHING, JanitorAction.CONCLUDED, of_recovery()),
            request(take_over="it is lost"),
        ],
        "a repair": [janitor(Phase.STOPPING, of=REPAIRING)],
        "a repair before its approval": [janitor(Phase.EXAMINING, of=REPAIRING)],
        "an addition": [
            janitor(Phase.ADDING_MEMBERS, of=of_recovery(Procedure.ADD_MEMBERS, addition=ADDITION))
        ],
        "a password": [janitor(Phase.STOPPING, of=of_recovery(Procedure.SET_PASSWORD))],
        "a password before its approval": [janitor(Phase.EXAMINING, of=of_recovery(Procedure.SET_PASSWORD))],
    },
)


def surveyed(*namespaces, **fields):
    def etcd(namespace):
        failed = [Named("", pod=REPLICA, node="node-2")]
        return Named(
            "",
            **{
                "namespace": namespace,
                "name": "kube-etcd",
                "not_healthy": failed,
                "replacement": Replacement.POSSIBLE,
            }
            | fields,
        )

    return Named("", etcds=[*map(etcd, namespaces)], cluster=None, not_seen=[])


def child_ends(outcome):
    def end(*_):
        result = ReplacementResult(outcome=outcome, user_cluster=NAMESPACE)
        if outcome is Outcome.REPLACED:
            return result
        error = ChildWorkflowError(
            "failed",
            namespace="",
            workflow_id="",
            run_id="",
            workflow_type="",
            initiated_event_id=1,
            started_event_id=2,
            retry_state=None,
        )
        raise error from ApplicationError("it went wrong", result)

    return end


async def child_holds(run, child):
    run.instance.replica_told(ReplicaEvent(run_id=child.id, event=WaitReason.HELD))
    return await asyncio.sleep(60, child_ends(Outcome.REPLACED)())


def fleet(run):
    run.workflow, run.target, run.request = ReplaceFailedReplicas, TARGET, {"at_once": 2}
    run.results = {
        "survey_etcd": surveyed("a", "b", "c"),
        "find_running_replacements": RunningReplacements(),
        "examine_reset": ResetExamined(),
        "preflight": preflight,
        "ReplaceEtcdReplica": child_ends(Outcome.REPLACED),
    }


def first_child(result):
    return results(ReplaceEtcdReplica=InTurn(result, child_ends(Outcome.REPLACED)))


FLEET = cases(
    "fleet",
    fleet,
    sweeps=[],
    also={
        "a dry run": [request(dry_run=True)],
        "it is declined": [person("decline")],
        "nobody approves": [person("nothing")],
        "it is cancelled": [person("cancel")],
        "it is reset": [person("reset")],
        "the approver is not verified": [
            results(
                find_running_replacements=RunningReplacements(needs_verified_approval=True),
                check_approval=ApprovalChecked(),
            )
        ],
        "two etcds share a namespace": [results(survey_etcd=surveyed("a", "a", "b"))],
        "one is being replaced already": [
            results(
                find_running_replacements=RunningReplacements(
                    run_ids={"a": "1"}, replicas={"a": REPLICA, "b": "other-0"}
                )
            )
        ],
        "all need a restore": [
            results(survey_etcd=surveyed("a", replacement=Replacement.RESTORE, failure=None, why="no quorum"))
        ],
        "a plan refuses": [results(preflight=InTurn(REFUSES, preflight))],
        "a plan refuses a member that serves again": [
            results(
                preflight=InTurn(REFUSES, preflight),
                survey_etcd=InTurn(surveyed("a", "b"), surveyed("a", not_healthy=[])),
            )
        ],
        "a replica is on another node": [
            request(node="node-2"),
            results(preflight=InTurn(plan_with(node="node-3"), preflight)),
        ],
        "one volume is free": [moves, planned(free_volumes=["pv-9"])],
        "one is left incomplete": [request(at_once=1), first_child(child_ends(Outcome.LEFT_INCOMPLETE))],
        "one is left incomplete, and the others follow": [
            request(at_once=1),
            first_child(child_ends(Outcome.LEFT_INCOMPLETE)),
            person("approve", "retry"),
        ],
        "too many are rolled back": [
            request(at_once=1, max_refused=1),
            first_child(child_ends(Outcome.ROLLED_BACK)),
        ],
        "one holds": [first_child(child_holds)],
        "the node is off": [dead, person("approve", "off")],
        "the node is back": [dead, person("approve", "retry")],
        "nobody knows about the node": [dead],
        "the volumes are bound to a dead node": [dead, target(volume_can_move=False)],
    },
)

CASES = [*REPLACEMENTS, *RECOVERIES, *JANITOR, *FLEET]
