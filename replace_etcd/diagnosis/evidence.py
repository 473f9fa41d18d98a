"""What Kubernetes and etcd say about the members of one etcd. `collect.py` reads it, and `judge.py` interprets it."""

from dataclasses import dataclass, field
from datetime import datetime

from replace_etcd.cluster import Object
from replace_etcd.etcd.command_results import CommandOutcome, OutcomeKind
from replace_etcd.etcd.etcdctl import Alarm, HashKv, MemberStatus
from replace_etcd.models.plan import Member


@dataclass(frozen=True)
class NodeEvidence:
    """The node of a pod; for a pod without one, the only node that can use its volume."""

    name: str
    is_ready: bool = True
    is_deleted: bool = False
    taints: tuple[str, ...] = ()


@dataclass(frozen=True)
class Logs:
    """The last lines that one container has written; empty where there are none."""

    current: str = ""
    """Of the run that is under way, or that ended last."""
    previous: str = ""
    recent: str = ""
    """Of the last seconds: a process that hangs writes nothing, while one that lacks its peers keeps complaining."""
    unread: str = ""
    """Why the log could not be read, in the words of the API server."""

    @property
    def is_forbidden(self) -> bool:
        """Whether the worker lacks the right to read it."""
        return self.unread.startswith("403 ")


@dataclass(frozen=True)
class MemberEvidence:
    """One pod of the StatefulSet, and its member."""

    name: str
    container: str
    pod: Object | None
    answer: CommandOutcome[MemberStatus] | None = None
    """The member's own view; None if the member was not asked."""
    is_held: bool = False
    """Whether the member lists the members although it gives no status, as during a defragmentation."""
    node: NodeEvidence | None = None
    claims: list[Object] = field(default_factory=list)
    events: list[Object] = field(default_factory=list)
    """The warnings about this pod, or about its creation if there is no pod; the newest last."""
    logs: Logs = Logs()
    """Of the init container that fails, if there is one; otherwise of the etcd container."""

    @property
    def status(self) -> MemberStatus | None:
        """What the member says about itself, if it answered."""
        return self.answer.value if self.answer else None

    @property
    def container_status(self) -> Object:
        """What the kubelet says about the etcd container; empty before the kubelet has seen the pod."""
        statuses = self._pod_status.get("containerStatuses") or []
        return next((status for status in statuses if status["name"] == self.container), {})

    @property
    def is_running(self) -> bool:
        """Whether the etcd container runs."""
        return "running" in (self.container_status.get("state") or {})

    @property
    def could_not_be_asked(self) -> bool:
        """Whether the member may serve although it gave no status: a refused exec says nothing about a member."""
        may_run = self.is_running and not (self.answer is None and self.node and not self.node.is_ready)
        was_asked = self.answer is not None and self.answer.kind in (
            OutcomeKind.OK,
            OutcomeKind.NOT_REACHABLE,
        )
        return may_run and (self.is_held or not was_asked)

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
    """What the members that follow one leader say about the whole cluster; None where that is not known."""

    members: list[Member] | None = None
    alarms: list[Alarm] | None = None
    hashes: dict[str, HashKv] | None = None
    """By pod, all at the same revision."""
    why_no_hashes: str = ""


@dataclass(frozen=True)
class Evidence:
    """Everything that a diagnosis rests on."""

    stateful_set: Object
    members: list[MemberEvidence]
    now: datetime
    """By the API server's clock."""
    majority: MajorityView = MajorityView()

    @property
    def statuses(self) -> dict[str, MemberStatus]:
        """By pod, what each member that answered says about itself."""
        return {member.name: member.status for member in self.members if member.status}
