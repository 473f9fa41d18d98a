"""A fake etcd with scripted answers, for states that are hard to produce with a real one.

Examples are a lagging survivor, a hash that differs, and a defragmentation that does not end.
"""

import json
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any, cast

import trustme

from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.kubernetes.cluster import AdminCluster, CommandResult, Kind, Object
from replace_etcd.models.errors import OutcomeUnknown
from replace_etcd.models.failure import Failure
from replace_etcd.models.record import Record
from replace_etcd.runs.toolbox import TemporalIdentity, Toolbox
from replace_etcd.settings import Settings
from replace_etcd.temporal.runs import Chain, UnrecordedEnd

NAMES = ("kube-etcd-0", "kube-etcd-1", "kube-etcd-2")
SILENT = CommandResult("", "context deadline exceeded", 1)
DENIED = CommandResult("", "Error: etcdserver: permission denied", 1)


def certificate(days: float = 30) -> str:
    """Return the PEM of a certificate with the given validity period."""
    end = datetime.now(UTC) + timedelta(days=days)
    return (
        trustme.CA()
        .issue_cert("kube-etcd", common_name="etcd", not_after=end)
        .cert_chain_pems[0]
        .bytes()
        .decode()
    )


def status_of(member_id: str, applied: int, of: int) -> MemberStatus:
    """Return the status of a member with the given applied and committed index."""
    return MemberStatus(
        member_id=member_id,
        cluster_id="c",
        version="3.5.35",
        leader_id="a0",
        raft_index=of,
        raft_applied_index=applied,
    )


@dataclass
class ScriptedMember:
    """One member and its scripted answers."""

    number: int
    answers: bool = True
    held: int = 0  # how many more requests block on its database
    lost: int = 0  # how many more of its answers do not arrive
    learner: bool = False
    leader: int = 10
    cluster: int = 7
    raft_index: int = 100
    version: str = "3.5.35"
    hash: int = 99
    hashes: bool = True
    compacted: int = 1
    value: str = "c2VjcmV0"  # of its only key
    database_bytes: int = 1 << 20
    bytes_in_use: int = 0
    errors: list[str] = field(default_factory=list)
    listed: list[int] = field(default_factory=lambda: [10, 11, 12])

    @property
    def id(self) -> int:
        return 10 + self.number

    def answer(self, words: str, learners: set[int], alarms: list[Any]) -> CommandResult:
        """The answer to an `etcdctl` command."""
        if not self.answers or (words == "endpoint hashkv" and not self.hashes):
            return SILENT
        if self.lost:
            self.lost -= 1
            return SILENT
        if self.held and words != "member list":
            self.held -= 1
            return SILENT
        return CommandResult(json.dumps(self._document(words, learners, alarms)), "", 0)

    def _document(self, words: str, learners: set[int], alarms: list[Any]) -> Any:
        header = {"member_id": self.id, "cluster_id": self.cluster, "revision": 5}
        if words == "endpoint status":
            status = {
                "header": header,
                "version": self.version,
                "leader": self.leader,
                "isLearner": self.learner,
                "dbSizeInUse": self.bytes_in_use,
                "errors": self.errors,
            }
            return [{"Status": status | {"raftIndex": self.raft_index, "dbSize": self.database_bytes}}]
        if words == "endpoint hashkv":
            return [{"HashKV": {"header": header, "hash": self.hash, "compact_revision": self.compacted}}]
        item = {"key": "L2tleQ==", "mod_revision": 5, "value": self.value}
        if words.startswith("get "):
            return {"header": header, "count": 1, "kvs": [item]}
        if words.startswith("watch "):
            return {"Header": header, "Events": [{"kv": item}]}
        if words == "alarm list":
            return {"alarms": alarms}
        return {"header": header, "members": [_listed(number, number in learners) for number in self.listed]}


def _listed(number: int, learner: bool) -> Any:
    name = NAMES[number - 10]
    urls = {"peerURLs": [f"https://{name}:2380"], "clientURLs": [f"https://{name}:2379"]}
    return {"ID": number, "name": name, **urls} | ({"isLearner": True} if learner else {})


class ScriptedEtcd:
    """A fake admin cluster with three etcd members, the second of which has failed."""

    def __init__(self) -> None:
        self.members = [ScriptedMember(0), ScriptedMember(1, answers=False), ScriptedMember(2)]
        self.alarms: list[Any] = []
        self.certificate = certificate()
        self.administers = True
        self.lacks: set[str] = set()  # programs that the image does not have
        self.runs_for = dict.fromkeys(NAMES, timedelta(days=1))
        self.asked: list[str] = []
        ready = {"conditions": [{"type": "Ready", "status": "True"}]}
        node = {"metadata": {"name": "node"}, "spec": {}, "status": ready}
        self.objects: dict[tuple[str, str], Object] = {("nodes", "node"): node}

    async def execute(
        self, namespace: str, pod: str, container: str, command: list[str], *, seconds: float
    ) -> CommandResult:
        """Run a command in a pod."""
        member = self.members[NAMES.index(pod)]
        if command[0] in {"sh", *self.lacks}:
            raise OutcomeUnknown(f'exec: "{command[0]}": executable file not found in $PATH')
        if command[0] == "cat":
            return CommandResult(self.certificate, "", 0) if self.certificate else SILENT
        words = " ".join(word for word in command[1:] if not word.startswith("-") and word != "json")
        self.asked.append(f"{pod} {words}")
        endpoint = next(word for word in command if word.startswith("--endpoints="))
        for other in self.members:
            if NAMES[other.number] in endpoint:  # by its client URL, not by its own loopback
                member = other
        if words == "user list" or (words == "endpoint hashkv" and not self.administers):
            return CommandResult("{}", "", 0) if self.administers else DENIED
        return member.answer(words, {one.id for one in self.members if one.learner}, self.alarms)

    async def get(self, kind: Kind, name: str, namespace: str | None = None) -> Object | None:
        """Read one object."""
        found = self.objects.get((kind.plural, name))
        return None if found is None else kind.view(found)

    async def find(self, kind: Kind, namespace: str | None = None, **_: str) -> list[Object]:
        """Read a collection."""
        return [kind.view(found) for (plural, _), found in self.objects.items() if plural == kind.plural]

    async def read_log(self, namespace: str, pod: str, container: str, **_: Any) -> str:
        """The log of a member that has started and has written nothing since."""
        return '{"level":"info","caller":"embed/serve.go:1","msg":"ready to serve client requests"}\n'

    async def rules(self, namespace: str) -> list[Object]:
        return []

    async def permitted(self, *_: Any, **__: Any) -> bool:
        return True

    def now(self) -> datetime:
        """The API server's time."""
        return datetime.now(UTC)

    def tools(self, **settings: Any) -> Toolbox:
        """Return a toolbox for activities that uses this fake as its admin cluster."""
        identity = TemporalIdentity("temporal-1", "default")
        return Toolbox(cast(AdminCluster, self), Settings(**settings), identity, _NoRuns())


class _NoRuns:
    async def state_of(self, record: Record) -> Chain:
        return Chain.UNKNOWN

    async def cancel(self, workflow_id: str, run_id: str) -> None:
        raise AssertionError("nothing is cancelled here")

    async def unrecorded_end(self, workflow_id: str, run_id: str) -> UnrecordedEnd | None:
        return None

    async def is_being_replaced(self, task_queue: str, user_cluster: str) -> bool:
        """No replacement is running."""
        return False

    async def recent_namespaces(self, task_queue: str) -> set[str]:
        return set()

    async def is_restored(self, user_cluster: str, run_id: str) -> bool:
        return False

    async def why_not_continued(self, task_queue: str) -> list[Failure]:
        return []

    async def is_newest(self, workflow_id: str, run_id: str) -> bool | None:
        return None
