"""What `worker.py` builds once and passes to every activity."""

import asyncio
from dataclasses import dataclass, field

from replace_etcd.audit.log import AuditLog, Messenger
from replace_etcd.cluster import AdminCluster, Object
from replace_etcd.models.record import Record
from replace_etcd.runtime.node_list import NodeList
from replace_etcd.settings import Settings
from replace_etcd.temporal.runs import ReplacementRuns

QUESTIONS_AT_ONCE = 32


@dataclass(frozen=True)
class TemporalIdentity:
    """Which Temporal runs this worker: the same workflow id can exist in another one."""

    cluster_id: str
    namespace: str


@dataclass(frozen=True)
class Toolbox:
    """The clients and settings of one worker."""

    cluster: AdminCluster
    settings: Settings
    temporal: TemporalIdentity
    runs: ReplacementRuns
    audit: AuditLog | None = None
    messenger: Messenger | None = None
    records: dict[str, tuple[Object, Record]] = field(default_factory=dict)
    """By user cluster, the record as a step of this worker has left it: the next step need not read it first."""
    without_shell: set[str] = field(default_factory=set)
    """The user clusters whose image of etcd has none, so that one exec can ask only one question."""
    asked_apart: set[str] = field(default_factory=set)
    """The user clusters whose members do not reach each other's client URLs: each is asked in its own pod."""
    nodes: NodeList = field(default_factory=NodeList)
    questions: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(QUESTIONS_AT_ONCE))
    """Limits the steps that poll, so that hundreds of them leave capacity of the API server to the others."""
