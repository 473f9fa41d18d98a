"""The inputs and results of the steps of `RecoverEtcd`."""

from replace_etcd.models import Message
from replace_etcd.models.etcd_diagnosis import Cure, EtcdDiagnosis
from replace_etcd.models.failure import Failure
from replace_etcd.models.plan import Check, Member, Resume
from replace_etcd.models.reason import WithReasons, Worded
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
    """By pod, the fingerprint of the write-ahead log that was checked. If the log has changed, the switch refuses."""


class ExaminationInput(PodsInput):
    """The input of the examination."""

    request: RecoveryRequest
    unsound: list[str] = []
    """The pods whose own log shows that they cannot run on their data."""


class ConfirmationInput(ExaminationInput):
    """The approved plan, for the step that plans again."""

    unexamined: RecoveryTarget
    """The target before the examination. The new plan reads no volume, so it is compared with this target."""
    cure: Cure | None = None
    impacts: list[str] = []
    """The `Impact`s of the approved procedure. A check about any other impact is ignored."""
    resume: Resume | None = None
    has_begun: bool = False


class PlanConfirmed(StepResult):
    """The result of planning again: `refusals` if the approval no longer applies, else the pods that serve."""

    refusals: list[Check] = []
    served: list[str] = []


class ReasonInput(RecoveryInput, WithReasons):
    """The input of the step that writes into the record why the run holds, or why it has ended."""

    reason: Worded
    outcome: Outcome | None = None


class RecoveryEndInput(RecoveryInput):
    """The input of the step that deletes the record."""

    outcome: Outcome | None = None
    """The run's outcome for the last Event; None for a plain success or a plain rollback."""


class TargetUpdated(StepResult):
    """The result of a step that has found something that later steps need."""

    target: RecoveryTarget
    checks: list[Check] = []
    snapshot: Snapshot | None = None
    to_copy: IfSet[SnapshotToCopy | None] = None
    """If the target `copies_later`: the source's snapshot, which is still in a recovery Pod."""
    given: IfSet[Snapshot | None] = None
    """Set in place of `to_copy` if the source is the request's snapshot file, which is on the worker already."""
    diagnosis: IfSet[EtcdDiagnosis | None] = None
    """Replaces the plan's diagnosis, if the step has read more evidence than the plan could."""


class SourceConfirmed(StepResult):
    """The step found no data newer than the source. That holds while each pod's log keeps its fingerprint."""

    fingerprints: dict[str, str] = {}


class SwitchedVolumes(StepResult):
    """The pods on whose volumes the switch has begun."""

    pods: list[str]
    unprepared: list[str] = []
    """The pods whose volumes lack the restored data, as after somebody has replaced a claim."""


class MembersObserved(StepResult):
    """How the StatefulSet and the members differ from the target after a hold or an interruption."""

    stateful_set_uid: str = ""
    members: list[RecoveryMember] = []
    """The current state of each member whose volume is not where the target says, or is on a lost node."""
    failed: list[str] = []
    """The pods that do not serve. Set only if a majority of the restored members serves."""

    @property
    def lost(self) -> list[str]:
        """The pods whose volume cannot be mounted any more."""
        return [each.pod for each in self.members if each.needs_volume]


class Verified(LeftInPlace):
    """The result of a recovery's verification: the member list, and in `left` what could not be verified."""

    members: list[Member]


class QuorumReached(StepResult):
    """etcd's state after a repair, or after the start of the pods that were held back."""

    diagnosis: EtcdDiagnosis
    members: list[Member]
    uncured: IfSet[Failure | None] = None
    """Set if the problem that the repair was to cure still exists."""


class LearnerInput(RecoveryInput):
    """The input of the steps that add the member of one pod."""

    pod: str


class PromotionInput(LearnerInput):
    """The input of the step that promotes a learner. It waits at most `patience_seconds` without progress."""

    patience_seconds: float
