"""Builds evidence about three members, in the format that Kubernetes and etcd return."""

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from replace_etcd.diagnosis.judge import diagnose
from replace_etcd.diagnosis.observation.value import Compared, Logs, MajorityView, MemberEvidence, Observation
from replace_etcd.etcd.etcdctl import CommandOutcome, MemberStatus
from replace_etcd.etcd.histories import Comparison, Relation
from replace_etcd.kubernetes.objects import Event, Pod, StatefulSet
from replace_etcd.models.errors import CommandFailed, NotStarted
from replace_etcd.models.large_database import HashKv
from replace_etcd.models.plan import Member

NOW = datetime(2026, 1, 1, 3, tzinfo=UTC)
NAMES = [f"etcd-{ordinal}" for ordinal in range(3)]
STATEFUL_SET = StatefulSet(
    {
        "metadata": {"name": "etcd", "namespace": "tenant"},
        "spec": {"replicas": 3, "template": {"spec": {"containers": [{"name": "etcd"}]}}},
    }
)
LISTED = [
    Member(id=f"a{n}", name=name, peer_urls=[f"https://{name}.etcd:2380"]) for n, name in enumerate(NAMES)
]
NO_ANSWER = CommandOutcome(error=CommandFailed("etcdctl", 1, "context deadline exceeded"))
REFUSED_EXEC = CommandOutcome(error=NotStarted("403 Forbidden: admission webhook denied the request"))
BACK_OFF = {"waiting": {"reason": "CrashLoopBackOff"}}


def line(level, message, error="", caller="etcdmain/etcd.go:1"):
    return json.dumps({"level": level, "caller": caller, "msg": message, "error": error}) + "\n"


DAMAGED = line("fatal", "failed to read WAL, cannot be repaired", "walpb: crc mismatch")
SERVED = line("info", "ready to serve client requests")
OPENING = line("info", "opened backend db")
NO_PEERS = line("warn", "prober detected unhealthy status", "dial tcp 10.0.0.1:2380: i/o timeout")


def running(seconds=3600):
    return {"running": {"startedAt": (NOW - timedelta(seconds=seconds)).isoformat()}}


def pod(state, ended=None, *, metadata=None, node="node", restarts=1, **status):
    own = {"name": "etcd", "image": "etcd:3", "state": state, "restartCount": restarts}
    own |= {"lastState": {"terminated": ended}} if ended else {}
    spec = {"nodeName": node, "containers": [{"name": "etcd", "resources": {"limits": {"memory": "1Gi"}}}]}
    return Pod({"metadata": metadata or {}, "spec": spec, "status": {"containerStatuses": [own], **status}})


def compared(pod, relation, *, is_ahead=False):
    """The comparison of a member with the majority."""
    behind = ("the majority" if is_ahead else pod) if relation is Relation.BEHIND else ""
    return Compared(Comparison(relation, "the evidence", behind), f"{pod} (50 keys)", "the majority (1 key)")


def outside(relation, *, is_ahead=False, **fields):
    return replace(answering(1, **fields), compared=compared(NAMES[1], relation, is_ahead=is_ahead))


def answering(ordinal, **fields):
    usual = {"member_id": f"a{ordinal}", "cluster_id": "c", "version": "3.6.0", "leader_id": "a0"}
    status = MemberStatus(**(usual | {"raft_index": 9, "raft_applied_index": 9, "revision": 5} | fields))
    return MemberEvidence(NAMES[ordinal], "etcd", pod(running()), CommandOutcome(value=status))


def silent(found, ordinal=1, **fields):
    return MemberEvidence(NAMES[ordinal], "etcd", found, **({"answer": NO_ANSWER} | fields))


def crashed(log, code=1, ordinal=1, **fields):
    return silent(pod(BACK_OFF, {"exitCode": code}), ordinal, logs=Logs(log), **fields)


def event(reason, message):
    return Event({"reason": reason, "message": message})


KILLED_BY_PROBE = [
    event("Unhealthy", "Liveness probe failed: connection refused"),
    event("Killing", "Container etcd failed liveness probe, will be restarted"),
]


def diagnosed(*changed, **view):
    members = {member.name: member for member in (*map(answering, range(3)), *changed)}
    majority = MajorityView(**({"members": LISTED} | view))
    return diagnose(Observation(STATEFUL_SET, list(members.values()), NOW, majority))


def hashes(*values):
    return {
        name: HashKv(hash=value, compact_revision=1)
        for name, value in zip(NAMES, values, strict=True)
        if value
    }
