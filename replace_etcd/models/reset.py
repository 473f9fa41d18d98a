"""What a run has forgotten because somebody has reset its workflow."""

from datetime import datetime

from replace_etcd.models import Message, Successor
from replace_etcd.models.phase import Phase
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.models.request import SignedReason
from replace_etcd.models.steps import StepResult
from replace_etcd.models.target import IfSet, ReplacementTarget


class ResetQuestion(Message):
    """The input of the step that examines a reset. A fleet has no record, and so leaves `user_cluster` empty."""

    user_cluster: str = ""
    first_run_id: IfSet[str] = ""
    """Tells this run's record from the record of a later run with the same workflow ID."""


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
