"""What a run has forgotten because somebody, or an upgrade, has reset its workflow."""

from datetime import datetime

from replace_etcd.models import Message, Successor, changed
from replace_etcd.models.audit import AuditEvent
from replace_etcd.models.failed_replicas import FailedReplica
from replace_etcd.models.failure import Failure
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Plan
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.models.request import Approval, SignedReason
from replace_etcd.models.result import ReplacementResult, Snapshot
from replace_etcd.models.steps import LONG_AGO, SnapshotToCopy, StepResult
from replace_etcd.models.target import IfSet, ReplacementTarget


class ResetQuestion(Message):
    """The input of the step that examines a reset. A fleet has no record, and so leaves `user_cluster` empty."""

    user_cluster: str = ""
    first_run_id: IfSet[str] = ""
    """Tells this run's record from the record of a later run with the same workflow ID."""


class FleetBeforeUpgrade(Message):
    """What a run of many replicas had started, and what its approval is for."""

    children: list[FailedReplica] = []
    approved_effects: dict[str, str] = {}
    """By `NAMESPACE/STATEFUL_SET`, the digest of the effects of each approved plan."""
    last_key: int = 0
    """The number of the run's last audit event."""


class BeforeUpgrade(Message):
    """What the runs before an upgrade have asked, been answered and done."""

    was_asked: bool = False
    """Whether the run needed an approval."""
    shown: Plan | None = None
    """The plan about which people were last asked."""
    approved: AuditEvent | None = None
    """The approval of that plan, with the time and the update ID by which its sender is verified."""
    needs_verified_approval: bool = False
    """The setting of the present worker."""
    declined: Approval | None = None
    hold: Failure | None = None
    """Why the run was on hold, if nobody had answered `retry`."""
    held_since: datetime | None = None
    plan: Plan | None = None
    """The latest plan."""
    had_record: bool = False
    begun_steps: list[str] = []
    """The names of the steps that the run has begun under its record, since its last rollback."""
    snapshot: Snapshot | None = None
    """The latest snapshot, if it has reached a worker."""
    snapshot_to_copy: SnapshotToCopy | None = None
    """The latest snapshot, if only a Pod has it."""
    result: ReplacementResult | None = None
    """Set if the run had reached its outcome, so that nothing is left to continue."""
    fleet: FleetBeforeUpgrade | None = None

    @property
    def plan_to_report(self) -> Plan:
        """The run's plan until it has planned again. A plan also says whether an answer has to be verified."""
        plan = self.plan or Plan(checks=[], actions=[], made_at=LONG_AGO)
        return changed(plan, needs_verified_approval=self.needs_verified_approval)


class ResetExamined(StepResult, Successor):
    """What the runs before a reset have received, and what they have left."""

    stop: SignedReason | None = None
    """The `abort` or the cancellation that one of those runs has received."""
    stopped_at: IfSet[datetime | None] = None
    sent_at: IfSet[dict[str, datetime]] = {}
    """By update name, when an earlier run first accepted it. A reset may deliver the same update again."""
    is_unknown: IfSet[bool] = False
    """Whether the examination has failed."""
    furthest: Phase | None = None
    """The furthest phase in the record; None if this workflow has no record."""
    replacement: IfSet[ReplacementTarget | None] = None
    recovery: IfSet[RecoveryTarget | None] = None
    """This or `replacement` is the target in the record."""
    upgraded_from: IfSet[list[str]] = []
    """If the reset is an upgrade, the IDs of the earlier runs, the oldest first."""
    before_upgrade: IfSet[BeforeUpgrade | None] = None
