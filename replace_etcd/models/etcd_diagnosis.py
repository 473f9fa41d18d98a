"""The diagnosis of an etcd cluster: the cause of each failure, and its cure.

`diagnose`, `survey`, `doctor`, `plan` and every waiting step report this same model.
"""

from enum import StrEnum

from replace_etcd.models import Message
from replace_etcd.models.target import IfSet
from replace_etcd.models.way_out import WayOut


class Cure(StrEnum):
    """The kind of action that a member, or a whole etcd cluster, needs."""

    NONE_NEEDED = "none_needed"
    REPLACE = "replace"
    REPAIR = "repair"
    """The data may be intact, and a new member would meet the same problem: a replacement is refused."""
    WAIT = "wait"
    """A pod is starting or terminating, so the evidence is not conclusive yet."""
    RESTORE = "restore"
    """The quorum is lost: no majority follows one leader. The cluster has to be restored."""
    UNKNOWN = "unknown"
    """The members could not be queried."""


class Cause(StrEnum):
    """Why a member does not serve, or serves the wrong data."""

    DAMAGED_DATA = "damaged_data"
    LOST_DATA = "lost_data"
    OTHER_CLUSTER = "other_cluster"
    DIFFERENT_DATA = "different_data"
    REMOVED = "removed"
    HANGS = "hangs"
    NODE_DOWN = "node_down"
    NOT_PROMOTED = "not_promoted"
    UNKNOWN_ERROR = "unknown_error"
    UNEXPLAINED = "unexplained"
    """The member does not answer, and the evidence that would say why could not be read."""

    NO_POD = "no_pod"
    UNSCHEDULABLE = "unschedulable"
    REJECTED_BY_NODE = "rejected_by_node"
    IMAGE = "image"
    CONTAINER = "container"
    INIT_CONTAINER = "init_container"
    VOLUME = "volume"
    VOLUME_FULL = "volume_full"
    OUT_OF_MEMORY = "out_of_memory"
    PROBE = "probe"
    CONFIGURATION = "configuration"
    CERTIFICATE = "certificate"
    NETWORK = "network"
    NEWER_DATA = "newer_data"
    """The member has data that the majority lacks, or has a cluster of its own whose data cannot be compared."""

    STARTING = "starting"
    BUSY = "busy"
    TERMINATING = "terminating"
    NOT_ASKED = "not_asked"

    @property
    def cure(self) -> Cure:
        """The kind of action that a member needs if it has failed for this cause."""
        if self in _CURED_BY_REPLACEMENT:
            return Cure.REPLACE
        if self in (Cause.STARTING, Cause.BUSY, Cause.TERMINATING):
            return Cure.WAIT
        return Cure.UNKNOWN if self is Cause.NOT_ASKED else Cure.REPAIR


_CURED_BY_REPLACEMENT = {
    *(Cause.DAMAGED_DATA, Cause.LOST_DATA, Cause.OTHER_CLUSTER, Cause.DIFFERENT_DATA, Cause.REMOVED),
    *(Cause.HANGS, Cause.NODE_DOWN, Cause.NOT_PROMOTED, Cause.UNKNOWN_ERROR, Cause.UNEXPLAINED),
}


class Problem(StrEnum):
    """A problem of the whole cluster, which no replacement cures."""

    DATABASE_FULL = "database_full"
    CORRUPT_ALARM = "corrupt_alarm"
    """The alarm is active, but the hashes identify no corrupt member."""
    DATA_DIFFERS = "data_differs"
    """The members' data differs, and no majority shows which data is correct."""
    EXPIRED_CERTIFICATE = "expired_certificate"
    NEVER_FORMED = "never_formed"
    MEMBERS_LEFT = "members_left"


class RootCause(StrEnum):
    """A cause of the whole etcd, of which the failures of its members are symptoms."""

    OTHER_LEADER = "other_leader"
    """The members follow a leader outside this StatefulSet."""
    RENAMED = "renamed"
    """The member list has peer URLs that the pods no longer have."""
    WRONG_PASSWORD = "wrong_password"  # noqa: S105
    """etcd has another password for root than the Secret."""
    SCALED_UP = "scaled_up"
    """The StatefulSet has more replicas, and nobody has added their members."""
    SCALED_DOWN = "scaled_down"
    """The StatefulSet has too few replicas for a quorum, because nobody has removed the members of the others."""
    PROBE_DURING_ALARM = "probe_during_alarm"
    UNPUBLISHED_NAMES = "unpublished_names"
    """The headless Service does not give the pods their names."""
    HELD_BACK = "held_back"
    """With OrderedReady, the StatefulSet does not create the pods that etcd needs."""


class MemberDiagnosis(Message):
    """Why the member of one pod has failed."""

    pod: str
    cause: Cause
    finding: str
    """A clause that follows the pod's name, and quotes Kubernetes or etcd: "crashes: its log is damaged (...)"."""
    way_out: WayOut | None = None
    """The remedy, if a replacement does not cure the cause."""
    log: list[str] = []
    """The last lines of the container's log, where no known message explains the failure."""

    def __str__(self) -> str:
        return f"{self.pod} {self.finding}"


class Doubt(Message):
    """What is known against a member that serves."""

    pod: str
    finding: str
    """A clause that follows the pod's name."""


class ActionKind(StrEnum):
    """What cures an etcd cluster."""

    NOTHING = "nothing"
    WAIT = "wait"
    REPAIR = "repair"
    REPLACE = "replace"
    ADD_MEMBERS = "add_members"
    RESTORE = "restore"
    DECIDE = "decide"
    """Only a person can say which data is right, or another product manages the members."""


class NextAction(Message):
    """The one thing to do next about an etcd cluster, whichever command was asked."""

    kind: ActionKind
    way_out: WayOut


class EtcdDiagnosis(Message):
    """The failed members of one etcd cluster, the doubts about the others, and the cure for the cluster."""

    cure: Cure
    summary: str
    """The problem, the state of the other members, and whether a replacement cures the problem."""
    failed: list[MemberDiagnosis] = []
    way_out: WayOut | None = None
    """The remedy, if the cure is not a replacement."""
    problem: IfSet[Problem | None] = None
    root_cause: IfSet[RootCause | None] = None
    """A field of its own, because earlier releases do not know further values of `problem`."""
    doubts: IfSet[list[Doubt]] = []
    next: IfSet[NextAction | None] = None
    """None in a diagnosis of release 0.3.0 or older."""

    @property
    def is_healthy(self) -> bool:
        """Whether nothing is known against the cluster."""
        return self.cure is Cure.NONE_NEEDED and not self.doubts

    def of(self, pod: str) -> MemberDiagnosis | None:
        """Return the diagnosis of a pod's member; None if that member has not failed."""
        return next((member for member in self.failed if member.pod == pod), None)
