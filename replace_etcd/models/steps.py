"""The inputs and results of the activities."""

from datetime import UTC, datetime

from pydantic import Field

from replace_etcd.models import Message, Successor
from replace_etcd.models.audit import AuditEvent
from replace_etcd.models.notice import Notice
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Backup, Check, IfSet, Member, Plan, ReplacementTarget
from replace_etcd.models.result import Outcome, Snapshot

LONG_AGO = datetime.fromtimestamp(0, UTC)


class Fence(Successor):
    """Which run gives an order, and its number, so that a late attempt of an earlier order does not act.

    `generation` grows with every order of a run; `first_run_id` stays the same when the workflow is reset.
    `previous_run_ids` are the first runs of those whose record this run has taken over. `furthest` is how far the run
    has come if its member is removed, for a record that was deleted and is created again during a hold.
    `restores_all_changes` says whether everything is restored that any run may have changed, and not only what this run
    knows of. `unsettled` are the earlier orders of this run that did not end with a result, whose changes may still
    take effect; None if the workflow is of a release that does not tell.
    """

    workflow_id: str
    first_run_id: str
    run_id: str
    generation: int
    phase: Phase
    furthest: Phase = Phase.PREFLIGHT
    restores_all_changes: bool = Field(default=True, alias="every_way_back")
    unsettled: list[int] | None = None

    def has_seen_the_end_of(self, run_id: str, generation: int) -> bool:
        """Whether an order was given earlier by the same run, and ended with a result: it changes nothing any more."""
        if self.unsettled is None or run_id != self.run_id:
            return False
        return generation < self.generation and generation not in self.unsettled

    @property
    def is_undisturbed(self) -> bool:
        """Whether the run goes forward, continues no other, and has seen every earlier order end with a result."""
        return (
            self.unsettled == [] and not self.goes_on and self.phase not in (Phase.HELD, Phase.ROLLING_BACK)
        )

    @property
    def goes_on(self) -> bool:
        """Whether the run continues an earlier one: it was reset, or has taken over a record."""
        return self.run_id != self.first_run_id or bool(self.previous_run_ids)


class StepInput(Message):
    """The input of every step after the preflight."""

    target: ReplacementTarget = Field(alias="pins")
    fence: Fence


class BudgetInput(StepInput):
    """The input of the steps that need the backup of the PodDisruptionBudget."""

    backup: Backup


class WatchInput(StepInput):
    """The input of the watch of the failed member; it was silent since then in the preflight, by Temporal's clock."""

    silent_since: datetime | None = None


class BudgetDeletionInput(BudgetInput):
    """The input of the budget's deletion; until then the step before it has watched the member fail."""

    seen_to_fail_at: datetime | None = None


class EvictionInput(WatchInput):
    """The input of the failed pod's eviction; until then an earlier step has watched the member fail, if any has."""

    seen_to_fail_at: datetime | None = None


class UncordonInput(StepInput):
    """The input of the uncordon; `keeps_it` if no other replacement may have the node yet."""

    keeps_it: bool = False


class SnapshotInput(StepInput):
    """The input of the snapshot; `required` if the run stops without one."""

    utility_uid: str
    required: bool = False


class DrainInput(StepInput):
    """The input of the drain."""

    delete_emptydir_data: bool
    force: bool
    skip_uids: list[str]


class UtilityPodInput(StepInput):
    """The input of the steps that use the utility Pod."""

    utility_uid: str
    member_inode: str = ""


class NewMemberInput(StepInput):
    """The input of the steps that wait for the new member, for at most `patience_seconds` without progress."""

    new_member_id: str
    patience_seconds: float = 1800.0


class NodeDownInput(StepInput):
    """The input of the deletion of a pod whose node is off, as somebody has confirmed."""

    by: str
    reason: str


class HoldInput(StepInput):
    """The input of writing into the record why a replacement is on hold."""

    reason: str


class RunReference(Message):
    """A run of a workflow."""

    workflow_id: str
    run_id: str


class StepResult(Message):
    """The result of every step: its times, its attempts, and a note."""

    started_at: datetime = LONG_AGO
    finished_at: datetime = LONG_AGO
    attempts: int = 1
    note: str = ""


class EarlierChanges(StepResult):
    """How far the run had come that this one is a reset of, with which pins, and whether it can be rolled back."""

    target: ReplacementTarget = Field(alias="pins")
    can_roll_back: bool = Field(alias="way_back")
    furthest: Phase
    is_removed: bool = False


class BackedUp(StepResult):
    """The result of backing up the PodDisruptionBudget."""

    backup: Backup


class BudgetDeleted(StepResult):
    """The result of the budget's deletion; the time is set if the member had to be watched again."""

    seen_to_fail_at: datetime | None = None


class UtilityPodReady(StepResult):
    """The result of creating the utility Pod: its uid, the inode of `member/`, and the checks of the volume."""

    uid: str
    member_inode: str = ""
    checks: IfSet[list[Check]] = []


class MembersSeen(StepResult):
    """A result with the member list."""

    members: list[Member]


class MemberRemoved(MembersSeen):
    """The member is removed; an alarm that it raised may remain."""

    alarm_stands: bool = False


class MemberAdded(MembersSeen):
    """The new member's id, which etcd has assigned."""

    member_id: str


class RemovalSettled(StepResult):
    """Whether a removal that failed may have been sent, and whether all survivors say that it was applied.

    `only_an_earlier_one`: it was not sent, or is lost, but another member was removed before, so nothing can go back.
    """

    may_be_sent: bool
    is_removed: bool = False
    only_an_earlier_one: bool = False


class SnapshotTaken(StepResult):
    """The snapshot; None if the step was skipped, and the note says why."""

    snapshot: Snapshot | None = None


class NodeTaken(StepResult):
    """Whether the step waited for the node, so that everything has to be checked again."""

    waited: bool = False


class LeftInPlace(StepResult):
    """The result of steps that may leave something as it is, on purpose."""

    left: list[str] = []


class ClosingInput(StepInput):
    """The input of closing the record of an unfinished replacement."""

    outcome: Outcome
    reason: str


class PreflightResult(StepResult):
    """The result of the preflight."""

    plan: Plan


class AuditInput(Message):
    """The input of appending to the audit."""

    events: list[AuditEvent]


class NoticeInput(Message):
    """The input of a notification."""

    notice: Notice


class Undelivered(Message):
    """The input of `DeliverAudit`: what a run could not deliver before its end."""

    events: list[AuditEvent] = []
    notices: list[Notice] = []
