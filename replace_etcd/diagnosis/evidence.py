"""The facts from Kubernetes and etcd about the members of one etcd cluster.

`collect.py` reads this evidence, and `judge.py` interprets it.
"""

from dataclasses import dataclass, field
from datetime import datetime

from replace_etcd.cluster import Object
from replace_etcd.etcd.command_results import CommandOutcome, OutcomeKind
from replace_etcd.etcd.etcdctl import Alarm, HashKv, MemberStatus
from replace_etcd.models.plan import Member
from replace_etcd.models.target import EtcdctlAccess
from replace_etcd.runtime.certificates import Certificate


@dataclass(frozen=True)
class NodeEvidence:
    """The state of a pod's node. For an unscheduled pod, the state of the only node that can use the pod's volume."""

    name: str
    is_ready: bool = True
    is_deleted: bool = False
    taints: tuple[str, ...] = ()


@dataclass(frozen=True)
class Logs:
    """The last log lines of one container. A field is empty if there are no such lines."""

    current: str = ""
    """The log of the running container, or of the run that ended last."""
    previous: str = ""
    recent: str = ""
    """The log of the last seconds: a hung process logs nothing, but a member without peers keeps logging warnings."""
    unread: str = ""
    """The error that kept the log from being read; empty if the log was read."""

    @property
    def is_forbidden(self) -> bool:
        """Whether the worker lacks the permission to read the log."""
        return self.unread.startswith("403 ")


@dataclass(frozen=True)
class MemberEvidence:
    """The evidence about one replica of the StatefulSet and its etcd member."""

    name: str
    container: str
    pod: Object | None
    answer: CommandOutcome[MemberStatus] | None = None
    """The outcome of `etcdctl endpoint status` in the pod; None if the command was not attempted."""
    is_database_locked: bool = False
    """Whether `member list` works while `endpoint status` does not, as during a defragmentation."""
    node: NodeEvidence | None = None
    claims: list[Object] = field(default_factory=list)
    events: list[Object] = field(default_factory=list)
    """The warning Events about the pod, or about its creation if there is no pod; the newest last."""
    logs: Logs = Logs()
    """The logs of the failing init container, if there is one; otherwise the logs of the etcd container."""
    never_had_volume: bool = False
    """Whether the replica's claims are known to be missing or to wait for a volume, so that it can have no data."""

    @property
    def status(self) -> MemberStatus | None:
        """The status that the member reported; None if it did not answer."""
        return self.answer.value if self.answer else None

    @property
    def container_status(self) -> Object:
        """The etcd container's entry in `containerStatuses`; empty before the kubelet has seen the pod."""
        statuses = self._pod_status.get("containerStatuses") or []
        return next((status for status in statuses if status["name"] == self.container), {})

    @property
    def is_running(self) -> bool:
        """Whether the etcd container runs."""
        return "running" in (self.container_status.get("state") or {})

    @property
    def denies_status(self) -> bool:
        """Whether the member answered by rejecting the identity of `etcdctl`, which shows that its process serves."""
        return self.answer is not None and self.answer.is_denied

    @property
    def could_not_be_asked(self) -> bool:
        """Whether the member may be healthy although it gave no status, for example because the exec was refused."""
        may_run = self.is_running and not (self.answer is None and self.node and not self.node.is_ready)
        was_asked = self.answer is not None and self.answer.kind in (
            OutcomeKind.OK,
            OutcomeKind.NOT_REACHABLE,
        )
        return self.denies_status or (may_run and (self.is_database_locked or not was_asked))

    @property
    def unfinished_init_container(self) -> Object:
        """The status of the init container that keeps the etcd container from starting; empty if none does."""
        waiting = (self.container_status.get("state") or {}).get("waiting") or {}
        if self.container_status and waiting.get("reason") != "PodInitializing":
            return {}
        statuses = self._pod_status.get("initContainerStatuses") or []
        return next((status for status in statuses if not status.get("ready")), {})

    @property
    def _pod_status(self) -> Object:
        return (self.pod or {}).get("status") or {}


@dataclass(frozen=True)
class MajorityView:
    """The member list, alarms and data hashes that the majority reports; a field is None if it is not known."""

    members: list[Member] | None = None
    alarms: list[Alarm] | None = None
    hashes: dict[str, HashKv] | None = None
    """The result of `endpoint hashkv` by pod name, all at the same revision."""
    why_no_hashes: str = ""


@dataclass(frozen=True)
class CertificateFile:
    """A certificate file as a pod sees it."""

    pod: str
    path: str
    certificate: Certificate
    """The first certificate of a chain; of several authorities, the authority that expires last."""
    is_authority: bool = False


@dataclass(frozen=True)
class Evidence:
    """All the evidence on which the diagnosis of one etcd cluster is based."""

    stateful_set: Object
    members: list[MemberEvidence]
    now: datetime
    """The current time according to the API server."""
    majority: MajorityView = MajorityView()
    container: Object = field(default_factory=dict)
    """The etcd container of the pod template, with the options from its ConfigMaps."""
    etcdctl: EtcdctlAccess | None = None
    """The options with which `etcdctl` has reached the members, for the commands of a remedy."""
    certificates: list[CertificateFile] = field(default_factory=list)
    """The certificate files of each pod in which a certificate has expired."""
    claims_without_replica: dict[str, str] = field(default_factory=dict)
    """By pod, the claims of members beyond `spec.replicas`. They are looked for only if no majority has a leader."""

    @property
    def namespace(self) -> str:
        """The namespace of the StatefulSet."""
        return str(self.stateful_set["metadata"]["namespace"])

    @property
    def statuses(self) -> dict[str, MemberStatus]:
        """The status of each member that answered, by pod name."""
        return {member.name: member.status for member in self.members if member.status}
