"""The responses of a lab's control socket, read by the demo, the tests and the benchmarks."""

from typing import Literal

from pydantic import BaseModel, ConfigDict

Fault = Literal["corrupt-wal", "corrupt-db", "wipe", "hang"]


class Model(BaseModel):
    """The base of all responses. Unknown fields are ignored, so that fields can be added later."""

    model_config = ConfigDict(frozen=True)


class Member(Model):
    """One entry of etcd's member list."""

    id: str
    name: str
    learner: bool
    started: bool
    healthy: bool = False


class PodView(Model):
    """One pod of the user cluster's namespace, as the API shows it."""

    name: str
    uid: str
    node: str
    phase: str
    ready: bool
    restarts: int
    address: str


class ObjectsView(Model):
    """The state of the objects that a replacement changes temporarily and must restore."""

    pdb_spec: dict[str, object] | None
    initial_cluster_state: str
    update_strategy: dict[str, object]
    template_hash: str
    unschedulable_nodes: list[str]


class TrafficReport(Model):
    """The statistics of the writes that the lab sent to etcd."""

    acknowledged: int
    failed: int
    unknown: int
    not_acknowledged_by: dict[str, int] = {}
    """Failed and unknown writes, counted by the member that received them: a dead member fails every third write."""
    longest_gap_seconds: float
    longest_gap_at: str
    seconds: float
    lease_renewals: int = 0
    expired_leases: list[str] = []
    """The member of each lease that has expired for any reason, in the order of the writers' starts."""
    watched_events: int = 0
    write_seconds: list[float] = []
    """How long each write since the last start has waited; measured only by writers that stay with one member."""


class Probe(Model):
    """What a client gets from etcd at one moment."""

    reading: frozenset[str] = frozenset()
    """The members that answer a linearizable read."""
    stopped: frozenset[str] = frozenset()
    """The members that accept no connection. A member that is only slow is in neither set."""
    accepts_writes: bool = False


class ClientHarm(Model):
    """What the survivors' clients have lost, apart from writes."""

    lost_leases: list[str] = []
    """The member through which each lost lease was renewed."""
    missed_events: int = 0

    def findings(self) -> list[str]:
        """A sentence for each loss; empty if the clients have lost nothing."""
        found = [f"a lease has expired while it was renewed through {member}" for member in self.lost_leases]
        if self.missed_events:
            found.append(f"the watches have missed {self.missed_events} events")
        return found


class Judgement(Model):
    """The judge's result, obtained by reading every acknowledged key back from each member."""

    lost_writes: int
    lost_by_member: dict[str, int]
    unread_members: list[str]
    survivor_restarts: int
    restarted: list[str]
    seconds_without_pdb: float
    clients: ClientHarm = ClientHarm()


class Seen(Model):
    """One observation of a pod: its identity, its restart count, and whether it was deleted."""

    pod: str
    uid: str
    restarts: int
    deleted: bool


class Evidence(Model):
    """The raw observations of a lab, for a caller that judges them itself."""

    acknowledged: list[str]
    read: dict[str, list[str]]
    """The keys in the local store of each member that answers."""
    sightings: list[Seen]
    members: list[Member]
    on_disk: list[str]
    """The replicas with `member/` in their data directory."""
    clients: ClientHarm = ClientHarm()


class LabStatus(Model):
    """A summary of a lab's current state."""

    kubernetes: str
    etcd: str
    members: list[Member]
    leader: str | None
    pods: list[PodView]
    nodes: dict[str, bool]
    agents: dict[str, bool]
    off: list[str] = []
    """The nodes that are turned off; Kubernetes takes almost a minute to notice."""
    failed: str | None
    fault: str | None
    traffic: TrafficReport | None


class LabReport(Model):
    """Everything that decides whether an operation went well, for the demo's exit code and report."""

    kubernetes: str
    etcd: str
    members: list[Member]
    failed: str | None
    traffic: TrafficReport
    judgement: Judgement
    before: ObjectsView
    after: ObjectsView
    pdb_restored: bool
    strategy_restored: bool
    nodes_restored: bool
