"""One run of `ReplaceEtcdReplica`: its plan, the results of its steps so far, and the engine that runs the steps.

A procedure gets this object, runs each step through `step`, and takes the values for a step's input from here.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import TypedDict

from temporalio import workflow

from workflows.engine.run import BaseRun, ComparePlan
from workflows.engine.snapshot_copy import SnapshotCopy
from workflows.replacement.compensations import Compensations, ProcedureRollback
from workflows.replacement.report import Report
from workflows.replacement.rollback import Rollback
from workflows.replacement.steps import Steps

with workflow.unsafe.imports_passed_through():
    from replace_etcd.models import changed
    from replace_etcd.models.phase import IRREVERSIBLE, Phase
    from replace_etcd.models.plan import Backup, DrainedPod, Plan, Resume
    from replace_etcd.models.request import DrainMode, Procedure, ReplacementRequest
    from replace_etcd.models.reset import BeforeUpgrade, ResetExamined
    from replace_etcd.models.result import Snapshot
    from replace_etcd.models.steps import (
        MemberAdded,
        MembersSeen,
        SnapshotTaken,
        StepResult,
        UtilityPodReady,
    )
    from replace_etcd.models.target import ReplacementTarget
    from replace_etcd.temporal.search_attributes import FAILED_REPLICA


@dataclass(frozen=True)
class Todo:
    """The parts of the procedure that are left. The restoration at its end always runs."""

    remove: bool = False
    """Take a snapshot, and remove the failed member."""
    wipe: bool = False
    """Evict the failed pod, and empty its data directory."""
    protect_again: bool = False
    """Make the budget strict and edit the StatefulSet again, for a run that resumes after the wipe."""
    add: bool = False
    """Add the new member, and wait until it is a voter."""


def todo_after(resume: Resume | None) -> Todo:
    """Return what is left after the progress that the preflight found; everything if nothing is resumed."""
    if resume is None or resume.step is Phase.PROTECTING:
        return Todo(remove=True, wipe=True, add=True)
    if resume.step is Phase.CLEANING:
        return Todo(wipe=True, add=True)
    if resume.step is Phase.ADDING:
        return Todo(protect_again=True, add=True)
    return Todo(add=not resume.new_member_id)


class WipeFields(TypedDict):
    """The input of the wipe: the Pod that has mounted the volume, and what that Pod has found there."""

    utility_uid: str
    member_inode: str
    """The inode of `member/`, which the wipe checks if the image has no `flock`."""
    keeps_history: bool
    """Whether the volume may have the only copy of some writes, so that the wipe moves the data aside."""
    sets_aside: bool
    """Whether the wipe moves the data aside until the members were compared in full."""


class NewMemberFields(TypedDict):
    """The input of the steps that wait for the new member, or verify it."""

    new_member_id: str
    patience_seconds: float
    """For how long the new member may make no progress."""
    snapshot: Snapshot | None


class Run(BaseRun[ReplacementRequest, Steps, Report]):
    """What the procedures of one replacement share."""

    def __init__(self, procedures: Mapping[Procedure, ProcedureRollback], compare_plan: ComparePlan) -> None:
        super().__init__(Steps, Report, compare_plan)
        self.compensations = Compensations(self.steps, procedures)
        self.snapshot_copy = SnapshotCopy(self.steps, self.report)
        self.rollback = Rollback(
            self.steps, self.compensations, self.questions, self.report, self.snapshot_copy
        )
        self.target: ReplacementTarget
        """The target of the latest plan that was not refused. `steps.target` adds values that only steps need."""
        self.shown_plan: Plan | None = None
        """The plan about which people were asked, or on which the parent's approval was used."""
        self.has_begun = False
        """Whether the run has passed its first plan, and its approval if it needs one."""
        self.todo = Todo()
        self.silent_since: datetime | None = None
        """Since when the failed member has not answered, according to the latest preflight."""
        self.has_left_a_volume = False
        """Whether this run has moved the replica to a new volume."""
        self.utility_pod = UtilityPodReady(uid="")
        """The Pod that takes the snapshot and wipes the volume. In place, that is the new member's Pod."""

    @property
    def follows_a_removal(self) -> bool:
        """Whether the failed member is removed already, or this run has removed another member before."""
        return self.steps.member_removal.is_removed or self.target.follows_earlier_removal

    @property
    def drains_node(self) -> bool:
        """Whether all pods of the node are evicted: as the request says, or with `auto` as the preflight decided."""
        requested = self.request.drain
        return (self.target.drain_mode if requested is DrainMode.AUTO else requested) == DrainMode.NODE

    @property
    def approved_evictions(self) -> list[DrainedPod] | None:
        """The pods that the approved plan evicts; None if the run needs no approval."""
        return [pod for pod in self.shown_plan.drained if pod.evict] if self.shown_plan else None

    @property
    def backup(self) -> Backup:
        """The original PodDisruptionBudget. If this backup is empty, a step uses the backup in the record."""
        return self.steps.backup or Backup()

    @property
    def mounted_volume(self) -> WipeFields:
        """The failed member's volume, as the utility Pod has found it."""
        pod = self.utility_pod
        return WipeFields(
            utility_uid=pod.uid,
            member_inode=pod.member_inode,
            keeps_history=pod.keeps_history,
            sets_aside=pod.sets_aside,
        )

    @property
    def new_member(self) -> NewMemberFields:
        """The member that this run or an earlier run has added."""
        assert self.report.new_member_id is not None  # noqa: S101 - from `add_member`, or from the preflight
        return NewMemberFields(
            new_member_id=self.report.new_member_id,
            patience_seconds=self.request.limits.rejoin.total_seconds(),
            snapshot=self.report.snapshot,
        )

    def forget_progress(self) -> None:
        """Also forget the new member and the utility Pod, which the next plan finds if they exist."""
        super().forget_progress()
        self.report.new_member_id = None
        self.utility_pod = UtilityPodReady(uid="")

    async def recall(self, before: BeforeUpgrade) -> None:
        """Also take over the approved plan. A run that has asked once needs its approval under any worker's policy."""
        await super().recall(before)
        if before.shown is None:
            self.questions.forget_approval()
        self.shown_plan = before.shown if self.questions.approved else None
        needs_approval = before.was_asked or (before.plan and before.plan.needs_approval)
        if needs_approval and not self.audit.parent:
            self.report.request = changed(self.request, require_approval=True)
        is_permitted = self.questions.approved or not (self.request.require_approval or self.audit.parent)
        reset = self.resets.latest
        # Only a run that has begun has a record, and the record has the target that the run has followed.
        if is_permitted and reset and reset.replacement:
            self.has_begun = True
            self.target = reset.replacement
            self.report.plan = before.plan_to_report
            self.audit.bind(self.target.replica)
            workflow.upsert_search_attributes([FAILED_REPLICA.value_set(self.target.replica)])

    def take_up(self, unfinished: ResetExamined) -> None:
        """After a reset, take responsibility for everything that the record's replacement may have changed."""
        target = unfinished.replacement or self.steps.target
        furthest = unfinished.furthest or Phase.PREFLIGHT
        if not self.has_begun:
            self.target = target
        self.steps.bind(
            target, self.request.limits, previous_run_ids=unfinished.previous_run_ids, furthest=furthest
        )
        self.compensations.expect_everything(Backup())  # a rollback then runs every compensation
        # In the phase `removing` the command may have been sent; a later phase proves that it was applied.
        if furthest in IRREVERSIBLE:
            self.steps.member_removal.note_sent(is_applied=furthest is not Phase.REMOVING)
            if before := unfinished.before_upgrade:
                self.snapshot_copy.begin(before.snapshot_to_copy)

    def enter(self, phase: Phase) -> None:
        """Begin a phase."""
        self.steps.enter(phase)

    def _remember(self, result: StepResult) -> None:
        match result:
            case UtilityPodReady():
                self.utility_pod = result
                self.report.plan = self.plan.with_checks(result.checks)
                if result.copy_of_old_data:
                    self.report.copies_of_old_data.append(result.copy_of_old_data)
            case SnapshotTaken():
                self.report.snapshot = result.snapshot
            case MemberAdded():
                self.report.new_member_id = result.member_id
            case MembersSeen():
                self.snapshot_copy.note_absence(result)
