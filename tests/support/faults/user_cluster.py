"""Creates the Kubernetes objects of a user cluster on the model backend, which has many user clusters.

The node of the failed replica belongs to one user cluster alone, since it is cordoned and drained. The survivors of
all user clusters share another node.
"""

import asyncio
import base64
from collections.abc import Collection
from contextlib import suppress

from lab.fixture import user_cluster as fixture
from lab.fixture.names import CONTAINER, DISRUPTION_BUDGET, REPLICAS, SECRET, STATEFUL_SET, claim_of
from lab.kube_client import Json, KubeClient
from lab.nodes.node_object import node as node_object
from lab.nodes.node_object import status as node_status
from replace_etcd.kubernetes.placement.binding import trial_claim_name
from replace_etcd.stored import record_from
from tests.support.faults.judge import ClusterState, Listed, Pod

OWN = "replace-etcd/"
FLAG = "--initial-cluster-state="
MEMBERS = "--initial-cluster="
FAILED = REPLICAS[1]
UTILITY, LEARNER = "etcd-utility-", "-learner"
RECORD = "kube-etcd-replacement"
SHARED_NODE = "shared"
CLUSTER_NAME = "kubernetes.googleapis.com/cluster-name"
POLL = 0.05
COUNTED_WITHIN = 120.0


def node_of(namespace: str, replica: str) -> str:
    """The node that a replica's volume is on."""
    return f"{namespace}.node" if replica == FAILED else SHARED_NODE


def other_node_of(namespace: str) -> str:
    """The second node to which the failed replica's volume can move, if that node exists."""
    return f"{namespace}.other"


def node_with_spare_disk(namespace: str) -> str:
    """The node that has a spare volume for the failed replica, for when the replica's own volume cannot move."""
    return f"{namespace}.spare"


async def add_spare_disk(client: KubeClient, namespace: str) -> str:
    """Create a node with a free volume for this user cluster; return that node."""
    node = node_with_spare_disk(namespace)
    await make_node(client, node, **{CLUSTER_NAME: namespace})
    await client.create("persistentvolumes", _disk(f"{namespace}.spare", [node], namespace))
    return node


async def let_node_die(client: KubeClient, namespace: str, *, lost_disk: bool = False) -> str:
    """Make the failed replica's node stop reporting; return the node to which the replica can move."""
    if lost_disk:
        other = await add_spare_disk(client, namespace)
    else:
        other = other_node_of(namespace)
        await make_node(client, other, **{CLUSTER_NAME: namespace})
    name = node_of(namespace, FAILED)
    status = (await client.get("nodes", name))["status"]
    silent = [c | {"status": "Unknown"} if c["type"] == "Ready" else c for c in status["conditions"]]
    await client.patch("nodes", name, {"status": {"conditions": silent}}, subresource="status")
    return other


async def make_node(client: KubeClient, name: str, **labels: str) -> None:
    """Create a Ready node."""
    await client.create("nodes", node_object(name, labels) | {"status": node_status("127.0.0.1")})


async def create(
    client: KubeClient,
    namespace: str,
    certificates: dict[str, bytes],
    pod_management: str,
    initial_cluster: str = "",
) -> None:
    """Create all objects of a user cluster; the StatefulSet is created after the objects that its pods need."""
    await client.create("namespaces", {"metadata": {"name": namespace}})
    secret = {"metadata": {"name": SECRET}, "data": {k: _encoded(v) for k, v in certificates.items()}}
    await asyncio.gather(
        make_node(client, node_of(namespace, FAILED), **{CLUSTER_NAME: namespace}),
        *(_volume(client, namespace, replica) for replica in REPLICAS),
        client.create("secrets", secret, namespace),
        client.create("poddisruptionbudgets", fixture.disruption_budget(STATEFUL_SET), namespace),
    )
    made = stateful_set(pod_management)
    if initial_cluster:
        words = made["spec"]["template"]["spec"]["containers"][0]["args"]
        words[:] = [MEMBERS + initial_cluster if word.startswith(MEMBERS) else word for word in words]
    # A claim that is created again gets a volume of its own user cluster.
    made["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] = namespace
    await client.create("statefulsets", made, namespace)
    await client.create("statefulsets", _tenant(namespace), namespace)


def stateful_set(pod_management: str) -> Json:
    """The vendor's StatefulSet; only its volumes bind its pods to their nodes."""
    made = fixture.etcd(pod_management, [])
    spec = made["spec"]["template"]["spec"]
    del spec["affinity"], spec["nodeSelector"]
    return made


async def _volume(client: KubeClient, namespace: str, replica: str) -> None:
    claim, name = claim_of(replica), f"{namespace}.{replica}"
    nodes = [node_of(namespace, replica), *([other_node_of(namespace)] if replica == FAILED else [])]
    volume = _disk(name, nodes)
    volume["spec"]["claimRef"] = {"namespace": namespace, "name": claim}
    requests = {"requests": {"storage": "10Gi"}}
    spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": "", "resources": requests}
    body = {"metadata": {"name": claim}, "spec": {**spec, "volumeName": name}}
    await client.create("persistentvolumes", volume)
    await client.create("persistentvolumeclaims", body, namespace)


def _disk(name: str, nodes: list[str], storage_class: str = "") -> Json:
    host = {"key": "kubernetes.io/hostname", "operator": "In", "values": nodes}
    return {
        "metadata": {"name": name},
        "spec": {
            "capacity": {"storage": "10Gi"},
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": storage_class,
            "local": {"path": f"/mnt/disks/{name}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}},
        },
    }


def _tenant(namespace: str) -> Json:
    """A pod of another tenant on the failed replica's node, for the drain to evict."""
    labels = {"app": "tenant"}
    pod = {
        "nodeSelector": {"kubernetes.io/hostname": node_of(namespace, FAILED)},
        "containers": [{"name": "tenant", "image": "registry.example/tenant:lab"}],
    }
    return {
        "metadata": {"name": "tenant"},
        "spec": {
            "replicas": 1,
            "serviceName": "tenant",
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod},
        },
    }


async def until_counted(client: KubeClient, namespace: str, healthy: int) -> None:
    """Wait until the status of the PDB counts this many healthy pods."""
    status = None
    with suppress(TimeoutError):
        async with asyncio.timeout(COUNTED_WITHIN):
            while True:
                status = (await client.get("poddisruptionbudgets", DISRUPTION_BUDGET, namespace)).get(
                    "status", {}
                )
                if status.get("currentHealthy") == healthy:
                    return
                await asyncio.sleep(POLL)
    raise TimeoutError(f"the PDB of {namespace} does not count {healthy} healthy pods: {status}")


async def read_cluster_state(
    client: KubeClient, namespace: str, node_name: str, members: Collection[Listed], on_disk: Collection[str]
) -> ClusterState:
    """Read the current state of everything that a replacement touches."""
    stateful_set, budget, pods, node, record = await asyncio.gather(
        client.get("statefulsets", STATEFUL_SET, namespace),
        client.find("poddisruptionbudgets", DISRUPTION_BUDGET, namespace),
        client.list("pods", namespace),
        client.get("nodes", node_name),
        client.find("configmaps", RECORD, namespace),
    )
    trial = trial_claim_name(claim_of(FAILED))
    claim, spare = await asyncio.gather(
        client.find("persistentvolumeclaims", trial, namespace),
        client.find("persistentvolumes", f"{namespace}.spare"),
    )
    of_trial = [f"claim: {trial}"] if claim else []
    if spare and (spare["spec"].get("claimRef") or {}).get("name") == trial:
        of_trial.append(f"spare volume: {trial}")
    found = [("node", node), ("StatefulSet", stateful_set), ("budget", budget or {"metadata": {}})]
    return ClusterState(
        budget=budget["spec"] if budget else None,
        flag=flag_in(stateful_set["spec"]["template"]["spec"]),
        strategy=stateful_set["spec"]["updateStrategy"],
        template=stateful_set["spec"]["template"],
        pods={
            pod["metadata"]["name"]: Pod(flag_in(pod["spec"]), is_ready(pod))
            for pod in pods
            if pod["metadata"]["name"] in REPLICAS
        },
        unschedulable=bool(node["spec"].get("unschedulable")),
        members=tuple(members),
        on_disk=frozenset(on_disk),
        marks=tuple(sorted(f"{what}: {key}" for what, obj in found for key in _marks(obj))),
        trial=tuple(of_trial),
        utility_pods=tuple(p["metadata"]["name"] for p in pods if p["metadata"]["name"].startswith(UTILITY)),
        held=tuple(
            p["metadata"]["name"]
            for p in pods
            if p["metadata"].get("finalizers") or p["metadata"]["name"].endswith(LEARNER)
        ),
        recorded=reason_in(record),
    )


def flag_in(spec: Json) -> str:
    """Return the value of `--initial-cluster-state` in the arguments of a pod or a pod template."""
    (container,) = (item for item in spec["containers"] if item["name"] == CONTAINER)
    return next(str(word).removeprefix(FLAG) for word in container["args"] if word.startswith(FLAG))


def is_ready(pod: Json) -> bool:
    """Whether the object's Ready condition is true."""
    conditions = pod.get("status", {}).get("conditions", ())
    return any(entry["type"] == "Ready" and entry["status"] == "True" for entry in conditions)


def reason_in(record: Json | None) -> str | None:
    """Return the reason in the record's ConfigMap; None if there is no record."""
    if record is None:
        return None
    return record_from(record["data"]).reason


def _marks(obj: Json) -> list[str]:
    return [key for key in obj["metadata"].get("annotations") or {} if key.startswith(OWN)]


def _encoded(content: bytes) -> str:
    return base64.b64encode(content).decode()
