"""Builds the state of a preflight that has found the failed member, for the checks of the new pod."""

from replace_etcd.cluster import LEASE, NODE, POD, VOLUME, CommandResult
from replace_etcd.errors import Conflict, NotYet
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.kubernetes.shapes.pod_template import nothing_to_edit
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Findings, Member, Resume, Verdict
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.target import Survivor
from replace_etcd.observation.surroundings import Surroundings
from replace_etcd.preflight.state import PreflightState
from tests.support import stateful_sets
from tests.support.scripted_etcd import NAMES, ScriptedEtcd, status_of

READY = {"conditions": [{"type": "Ready", "status": "True"}]}
STATE = "ETCD_INITIAL_CLUSTER_STATE"
CRASHED = {
    "state": {"waiting": {"reason": "CrashLoopBackOff"}},
    "lastState": {"terminated": {"reason": "Error"}},
}


class Cluster(ScriptedEtcd):
    """An admin cluster that admits every pod and never changes, and in which every exec prints `files`."""

    refusal = None
    files = ""

    async def create(self, kind, manifest, namespace, *, dry_run):
        assert dry_run
        if self.refusal:
            raise self.refusal
        if manifest["metadata"]["name"] in NAMES:
            raise Conflict(409, "AlreadyExists", "the name is taken")
        return manifest

    async def permitted(self, *_):
        return False

    async def wait_for(self, *_, **__):
        raise NotYet("nothing has changed")

    async def execute(self, namespace, pod, container, command, *, seconds):
        return CommandResult(self.files, "", 0 if self.files else 1)


def planning(**container):
    """Return the state after the etcd checks, in which kube-etcd-1 crashes on node-1, and the fake cluster."""
    cluster = Cluster()
    state = PreflightState(
        cluster.tools(), ReplacementRequest(user_cluster="tenant", dry_run=True), Findings()
    )
    state.stateful_set = found = stateful_sets.stateful_set(**{"image": "etcd:v3.6.4", **container})
    found["metadata"]["uid"], found["status"] = "uid", {"updateRevision": "first"}
    for number, name in enumerate(NAMES):
        state.pods[name] = cluster.objects[POD.plural, name] = pod = new_pod(found, name)
        pod["metadata"]["uid"], pod["spec"]["nodeName"] = name, f"node-{number}"
        pod["status"] = {"containerStatuses": [{"name": "etcd", **CRASHED}]} if number == 1 else READY
        state.members.append(Member(id=f"a{number}", name=name, peer_urls=[f"https://{name}:2380"]))
        if number != 1:
            state.survivors.append(Survivor(pod=name, pod_uid=name, member_id=f"a{number}"))
            state.statuses[name] = status_of(f"a{number}", 1, 1).model_copy(update={"version": "3.6.4"})
    state.replica, state.failed_member, state.container = NAMES[1], state.members[1], "etcd"
    state.flag = nothing_to_edit(template_of(state), "etcd")
    state.node = {"metadata": {"name": "node-1"}, "spec": {}, "status": READY}
    state.claim = {"metadata": {"name": "disk-kube-etcd-1", "uid": "claim"}, "spec": {"volumeName": "pv"}}
    cluster.objects[VOLUME.plural, "pv"] = {"metadata": {"name": "pv"}, "spec": {}}
    state.around = Surroundings(
        pods=[*state.pods.values()], volumes={"pv": cluster.objects[VOLUME.plural, "pv"]}, now=cluster.now()
    )
    return state, cluster


def template_of(state):
    return state.stateful_set["spec"]["template"]["spec"]


def not_ok(state):
    return [check for check in state.findings.checks if check.verdict is not Verdict.OK]


def only(state, verdict):
    (check,) = not_ok(state)
    assert check.verdict is verdict, check
    return check


def after_the_removal(state):
    state.resume = Resume(step=Phase.CLEANING, why="removed")


def bitnami(cluster_state, **container):
    variables = {"ETCD_ON_K8S": "yes", "ETCD_DATA_DIR": "/data/db"} | (
        {STATE: cluster_state} if cluster_state else {}
    )
    env = [{"name": name, "value": value} for name, value in variables.items()]
    return planning(**{"command": None, "env": env, **container})


async def look_around(state):
    """Give the state the surroundings that its fake cluster has now."""
    cluster, node = state.tools.cluster, state.node["metadata"]["name"]
    pods, volume = await cluster.find(POD), await cluster.get(VOLUME, "pv")
    state.around = Surroundings(
        await cluster.find(NODE),
        pods,
        volumes={"pv": volume} if volume else {},
        node_name=node,
        lease=await cluster.get(LEASE, node),
        on_node=pods,
    )
    return state
