"""What a run has forgotten because somebody has reset its workflow."""

from replace_etcd.models import Message
from replace_etcd.models.phase import Phase
from replace_etcd.models.request import SignedReason
from replace_etcd.models.steps import StepResult


class ResetQuestion(Message):
    """The namespace of the run's record; empty for the run of many replicas, which has no record."""

    user_cluster: str = ""


class ResetExamined(StepResult):
    """What the runs before a reset have received, and what they have left."""

    stop: SignedReason | None = None
    """The `abort` or the cancellation that one of those runs has received."""
    furthest: Phase | None = None
    """The furthest phase in the record; None if this workflow has no record."""
