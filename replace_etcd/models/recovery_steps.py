"""The inputs and results of the steps of `RecoverEtcd`."""

from pydantic import Field

from replace_etcd.models import Message
from replace_etcd.models.etcd_diagnosis import Cure, EtcdDiagnosis
from replace_etcd.models.failure import Failure
from replace_etcd.models.internal import Excerpt, Internal
from replace_etcd.models.plan import Check, Member, Resume
from replace_etcd.models.recovery import RecoveryMember, RecoveryRequest, RecoveryTarget
from replace_etcd.models.result import Outcome, Snapshot
from replace_etcd.models.steps import Fence, LeftInPlace, SnapshotToCopy, StepInput, StepResult
from replace_etcd.models.target import IfSet


class RecoveryInput(Message):
    """The input of every step after the plan."""

    target: RecoveryTarget
    fence: Fence


FencedInput = StepInput | RecoveryInput


class PodsInput(RecoveryInput):
    """The input of the steps that act on the volumes of some members, by pod name."""

    pods: list[str]


class RecoveryPodsInput(RecoveryInput):
    """The input of the step that deletes the recovery Pods."""

    spared: IfSet[str] = ""
    """The Pod that stays, because its snapshot is still to be copied."""


class SnapshotsInput(RecoveryInput):
    """The input of the step that copies snapshots before the members are stopped."""

    only_running_data: IfSet[bool] = False


class SwitchInput(PodsInput):
    """The input of the switch."""

    fingerprints: dict[str, str] = {}
    """By pod, the write-ahead log that was checked. A volume with another log is not switched."""


class ExaminationInput(PodsInput):
    """The input of the examination."""

    request: RecoveryRequest
    unsound: list[str] = []
    """The pods whose own log shows that they cannot run on their data."""


class ConfirmationInput(ExaminationInput):
    """The approved plan, for the step that plans again."""

    unexamined: RecoveryTarget
    """The target as the objects alone have shown it."""
    cure: Cure | None = None
    impacts: list[str] = []
    """What the approved procedure does to etcd, which selects its checks."""
    resume: Resume | None = None
    has_begun: bool = False


class PlanConfirmed(StepResult):
    """Why the approval no longer applies; otherwise the pods whose members serve."""

    refusals: list[Check] = []
    served: list[str] = []


class ReasonInput(RecoveryInput):
    """The input of the step that writes into the record why the run holds, or why it has ended."""

    reason: str
    excerpt: Internal[Excerpt | None] = Field(default=None, alias="typed_excerpt")
    outcome: Outcome | None = None


class TargetUpdated(StepResult):
    """The result of a step that has found something that later steps need."""

    target: RecoveryTarget
    checks: list[Check] = []
    snapshot: Snapshot | None = None
    to_copy: IfSet[SnapshotToCopy | None] = None
    """The source's snapshot, if the target `copies_later`."""
    given: IfSet[Snapshot | None] = None
    """Instead, the file of the request, which needs no copy."""
    diagnosis: IfSet[EtcdDiagnosis | None] = None
    """Replaces the plan's diagnosis, if the step could ask more than the plan."""


class SourceConfirmed(StepResult):
    """No volume has newer data than the source, as long as its write-ahead log has this fingerprint; by pod."""

    fingerprints: dict[str, str] = {}


class SwitchedVolumes(StepResult):
    """The pods on whose volumes the switch has begun."""

    pods: list[str]
    unprepared: list[str] = []
    """The pods whose volumes lack the restored data, as after somebody has replaced a claim."""


class MembersObserved(StepResult):
    """What differs from the target after a hold or an interruption."""

    stateful_set_uid: str = ""
    members: list[RecoveryMember] = []
    """The members whose volume is not where the target says, or is on a lost node; as they are now."""
    failed: list[str] = []
    """The pods that do not serve, if a majority of the restored members does."""

    @property
    def lost(self) -> list[str]:
        """The pods whose volume cannot be mounted any more."""
        return [each.pod for each in self.members if each.needs_volume]


class Verified(LeftInPlace):
    """The members of the recovered cluster."""

    members: list[Member]


class QuorumReached(StepResult):
    """etcd as it is with the pods that were held back."""

    diagnosis: EtcdDiagnosis
    members: list[Member]
    uncured: IfSet[Failure | None] = None
    """What is left of the cause that the plan was to cure."""


class LearnerInput(RecoveryInput):
    """The pod that joins."""

    pod: str


class PromotionInput(LearnerInput):
    """The pod that joins, and for how long its learner may make no progress."""

    patience_seconds: float
