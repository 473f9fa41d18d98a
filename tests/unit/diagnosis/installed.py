"""Builds the observation of an etcd as a chart installs it, with pods, a Service and earlier templates."""

import json
from copy import deepcopy
from dataclasses import replace
from datetime import timedelta

from replace_etcd.diagnosis.next_action import assess
from replace_etcd.diagnosis.observation.value import Logs, MajorityView, MemberEvidence, of_objects
from replace_etcd.etcd.etcdctl import Alarm
from replace_etcd.kubernetes.objects import Claim, ControllerRevision, Service, StatefulSet
from replace_etcd.kubernetes.shapes.config_maps import ConfigMaps
from replace_etcd.models.large_database import HashKv
from replace_etcd.models.recovery import RecoveryRequest
from replace_etcd.recovery.repair.plan import advised_repair
from tests.unit.diagnosis import examples as ex
from tests.unit.diagnosis.observations import ACCESS

RECOVER = "replace-etcd recover --user-cluster tenant --stateful-set etcd"
NEEDS_QUORUM = {"httpGet": {"path": "/health", "port": 2379}}
ADVERTISED = "http://$(POD).etcd.tenant.svc.cluster.local:2380"
CONTAINER = {
    "name": "etcd",
    "image": "registry.example/etcd:3.5.1",
    "args": ["--data-dir=/data/etcd", f"--initial-advertise-peer-urls={ADVERTISED}"],
    "env": [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
    "volumeMounts": [{"name": "data", "mountPath": "/data"}],
}
PUBLISHING = Service({"spec": {"selector": {"app": "etcd"}, "publishNotReadyAddresses": True}})
HOOK = {"lifecycle": {"preStop": {"exec": {"command": ["/prestop.sh"]}}}}
HOOK_POINTER = "/spec/template/spec/containers/0/lifecycle"
KILLED = [ex.event("Killing", "Container etcd failed liveness probe, will be restarted")]


def unreachable(error):
    return ex.line("warn", "prober detected unhealthy status", error, "rafthttp/probing_status.go:68")


def unresolved(host):
    return unreachable(f"dial tcp: lookup {host} on 10.96.0.10:53: no such host")


def peer_added(number, url):
    return (
        json.dumps(
            {
                "level": "info",
                "msg": "added remote peer",
                "remote-peer-id": f"a{number}",
                "remote-peer-urls": [url],
            }
        )
        + "\n"
    )


def waits(log, seconds=300):
    """A member that runs, does not answer, and has logged this."""
    return {"state": ex.running(seconds), "logs": Logs(log, recent=log)}


def crashes(log="", reason="Error", events=()):
    ended = {"exitCode": 1, "reason": reason, "finishedAt": (ex.NOW - timedelta(seconds=5)).isoformat()}
    return {"state": ex.BACK_OFF, "ended": ended, "logs": Logs(log), "events": [*events]}


def in_loop(log, *, lasted=45, code=1, events=()):
    """A member in the back-off after a run of this many seconds."""
    began = (ex.NOW - timedelta(seconds=lasted + 300)).isoformat()
    ended = {
        "exitCode": code,
        "startedAt": began,
        "finishedAt": (ex.NOW - timedelta(seconds=300)).isoformat(),
    }
    return crashes(log, events=events) | {"ended": ended}


def restarted(member, seconds, log):
    return member | {"state": ex.running(seconds), "logs": Logs(log, member["logs"].current)}


def serves(**status):
    return {"state": ex.running(), "status": status}


def repair_for(observed):
    """The repair that `recover` plans, which has to be the only command that `diagnose` prints."""
    diagnosis = assess(observed)
    assert diagnosis.next.remedy.commands == [RECOVER], diagnosis.next
    repair = advised_repair(observed, diagnosis, RecoveryRequest(user_cluster="tenant"))
    assert all(step.text.lower() in str(diagnosis.next.remedy).lower() for step in repair.remedy.advice.steps)
    return repair


class Installed:
    """Edit `stateful_set`, `spec` and `container`, then ask for the `diagnosis` of some members' states."""

    def __init__(self, policy="Parallel", **container):
        self.container = deepcopy(CONTAINER) | container
        self.spec = {"containers": [self.container]}
        self.service, self.revisions, self.config_maps = deepcopy(PUBLISHING), [], ConfigMaps()
        self.stateful_set = StatefulSet(
            {
                "metadata": {"name": "etcd", "namespace": "tenant"},
                "spec": {
                    "serviceName": "etcd",
                    "podManagementPolicy": policy,
                    "updateStrategy": {"type": "RollingUpdate"},
                    "selector": {"matchLabels": {"app": "etcd"}},
                    "template": {"metadata": {"labels": {"app": "etcd"}}, "spec": self.spec},
                    "volumeClaimTemplates": [{"metadata": {"name": "data"}}],
                },
                "status": {"currentRevision": "r1", "updateRevision": "r1"},
            }
        )
        self._remember()

    def change(self, *, is_rolled_out=False, **container):
        """Edit the container in a new revision."""
        self.container.update(container)
        name = self._remember()
        self.stateful_set["status"] |= {"updateRevision": name} | (
            {"currentRevision": name} if is_rolled_out else {}
        )
        return self

    def observation(self, *states, majority=None):
        """A state is None for a missing pod. Its pod is of the newest revision, unless the state has a `revision`."""
        self.stateful_set["spec"]["replicas"] = len(states)
        members = [self._member(number, state) for number, state in enumerate(states)]
        return replace(
            of_objects(self.stateful_set, "etcd", self.config_maps, {}),
            members=members,
            now=ex.NOW,
            etcdctl=ACCESS,
            service=self.service,
            revisions=self.revisions,
            majority=majority or MajorityView(),
        )

    def diagnosis(self, *states, majority=None):
        return assess(self.observation(*states, majority=majority))

    def repair(self, *states, majority=None):
        return repair_for(self.observation(*states, majority=majority))

    def _remember(self):
        number = len(self.revisions) + 1
        data = {"spec": {"template": deepcopy(self.stateful_set["spec"]["template"]) | {"$patch": "replace"}}}
        self.revisions.insert(
            0, ControllerRevision({"metadata": {"name": f"r{number}"}, "revision": number, "data": data})
        )
        return f"r{number}"

    def _member(self, number, state):
        name = f"etcd-{number}"
        claims = [Claim({"metadata": {"name": f"data-{name}"}, "status": {"capacity": {"storage": "8Gi"}}})]
        if state is None:
            return MemberEvidence(name, "etcd", None, claims=claims)
        revision = self.revisions[-state.get("revision", len(self.revisions))]
        metadata = {"name": name, "labels": {"controller-revision-hash": revision["metadata"]["name"]}}
        ready = [{"type": "Ready", "status": str("status" in state)}]
        restarts = state.get("restarts", 3 * ("ended" in state))
        pod = ex.pod(
            state["state"],
            state.get("ended"),
            metadata=metadata,
            restarts=restarts,
            conditions=ready,
            podIP=f"10.0.0.{number}",
        )
        volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": f"data-{name}"}}]
        pod["spec"] |= revision["data"]["spec"]["template"]["spec"] | {"volumes": volumes}
        answer = ex.NO_ANSWER
        if "status" in state:
            answer = ex.answering(0, **{"member_id": f"a{number}"} | state["status"]).answer
        evidence = {key: state[key] for key in ("logs", "events", "node") if key in state}
        return MemberEvidence(name, "etcd", pod, state.get("answer", answer), claims=claims, **evidence)


def full(etcd, revisions=(1, 1, 1), *, has_history=False):
    member = serves(db_size=2**24, db_size_in_use=2**24, db_size_quota=2**24)
    hashes = dict.fromkeys(ex.NAMES, HashKv(hash=1, compact_revision=1 if has_history else 5))
    majority = MajorityView(ex.LISTED, [Alarm(member_id="a0", alarm="NOSPACE")], hashes)
    return etcd.observation(*(member | {"revision": number} for number in revisions), majority=majority)


def upgraded(*states, is_removed=False, hook="", strategy=None, policy="Parallel"):
    """An etcd in an upgrade. `is_removed` is about the last pod's member, and `hook` is a preStop script."""
    etcd = Installed(policy, **(HOOK if hook else {})).change(image="other.example/etcd:3.5.1")
    etcd.stateful_set["spec"]["updateStrategy"] = strategy or {"type": "RollingUpdate"}
    observed = etcd.observation(*states, majority=MajorityView(ex.LISTED[: 3 - is_removed]))
    return replace(observed, hooks={HOOK_POINTER: hook} if hook else {})
