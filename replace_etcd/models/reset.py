"""What a run has forgotten because somebody has reset its workflow."""

from datetime import datetime

from replace_etcd.models import Message, Successor
from replace_etcd.models.phase import Phase
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.models.request import SignedReason
from replace_etcd.models.steps import StepResult
from replace_etcd.models.target import IfSet, ReplacementTarget


class ResetQuestion(Message):
    """The namespace of the run's record; empty for the run of many replicas, which has no record."""

    user_cluster: str = ""
    first_run_id: IfSet[str] = ""
    """A later run with the same workflow ID has another first run, and its record is not this run's."""


class ResetExamined(StepResult, Successor):
    """What the runs before a reset have received, and what they have left."""

    stop: SignedReason | None = None
    """The `abort` or the cancellation that one of those runs has received."""
    stopped_at: IfSet[datetime | None] = None
    sent_at: IfSet[dict[str, datetime]] = {}
    """By name, when an earlier run first accepted an update that this run has, too. A reset may repeat an update."""
    is_unknown: IfSet[bool] = False
    """Whether the examination has failed."""
    furthest: Phase | None = None
    """The furthest phase in the record; None if this workflow has no record."""
    replacement: IfSet[ReplacementTarget | None] = None
    recovery: IfSet[RecoveryTarget | None] = None
    """These two are the target in the record."""
