"""Where pods go and why not: cordon, selector, taints, anti-affinity, the node of a volume."""

from typing import Any

from lab.kube_client import KubeClient
from tests.support.lab.kubelet import Kubelet
from tests.support.lab.scratch_namespace import ScratchNamespace, is_going

Json = dict[str, Any]

APART: Json = {
    "podAntiAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [
            {"labelSelector": {"matchLabels": {"app": "etcd"}}, "topologyKey": "kubernetes.io/hostname"}
        ]
    }
}
CORDONED = {"key": "node.kubernetes.io/unschedulable", "operator": "Exists", "effect": "NoSchedule"}
NOT_HELPFUL = "Preemption is not helpful for scheduling."


async def placed(scratch: ScratchNamespace, name: str = "p") -> str:
    """Wait until a pod has a node, and return the node."""
    pod = await scratch.until(lambda pod: bool(pod["spec"].get("nodeName")), "pods", name)
    node: str = pod["spec"]["nodeName"]
    return node


async def reason(scratch: ScratchNamespace, words: str, name: str = "p") -> str:
    """Wait until the scheduler says something of a pod that contains these words, and return all of it."""
    pod = await scratch.until(lambda pod: words in message_of(pod), "pods", name)
    return message_of(pod)


def message_of(pod: Json) -> str:
    conditions = pod["status"].get("conditions") or []
    found: Json = next((entry for entry in conditions if entry["type"] == "PodScheduled"), {})
    return str(found.get("message", "")) if found.get("reason") == "Unschedulable" else ""


async def test_a_pod_is_bound_to_a_node_that_is_ready(scratch: ScratchNamespace) -> None:
    node = await scratch.node()
    await scratch.pod(**scratch.on_own_nodes())
    assert await placed(scratch) == node
    pod = await scratch.get("pods", "p")
    scheduled = next(found for found in pod["status"]["conditions"] if found["type"] == "PodScheduled")
    assert scheduled["status"] == "True"
    event = await scratch.until_event("Scheduled", "p")
    assert event["message"] == f"Successfully assigned {scratch.namespace}/p to {node}"


async def test_pods_are_spread(scratch: ScratchNamespace) -> None:
    nodes = {await scratch.node(), await scratch.node()}
    for name in ("a", "b"):
        await scratch.pod(name, **scratch.on_own_nodes())
    assert {await placed(scratch, name) for name in ("a", "b")} == nodes


async def test_a_cordoned_node_takes_no_pod_until_it_is_uncordoned(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    node = await scratch.node()
    await client.patch("nodes", node, {"spec": {"unschedulable": True}})
    await scratch.until(lambda node: bool(node["spec"].get("taints")), "nodes", node, namespace="")
    await scratch.pod(**scratch.on_own_nodes())
    message = await reason(scratch, "unschedulable")
    assert message == (
        "0/1 nodes are available: 1 node(s) were unschedulable. "
        f"no new claims to deallocate, preemption: 0/1 nodes are available: 1 {NOT_HELPFUL}"
    )
    await client.patch("nodes", node, {"spec": {"unschedulable": None}})
    assert await placed(scratch) == node


async def test_a_cordoned_node_takes_a_pod_that_tolerates_it(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    """The utility Pod of the runbook tolerates the cordon."""
    node = await scratch.node()
    await client.patch("nodes", node, {"spec": {"unschedulable": True}})
    await scratch.pod(tolerations=[CORDONED], **scratch.on_own_nodes())
    assert await placed(scratch) == node


async def test_cordon_adds_a_taint_and_uncordon_removes_it(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    node = await scratch.node()
    await client.patch("nodes", node, {"spec": {"unschedulable": True}})
    await scratch.until(lambda node: bool(node["spec"].get("taints")), "nodes", node, namespace="")
    cordoned = await client.get("nodes", node)
    taint = cordoned["spec"]["taints"][0]
    assert (taint["key"], taint["effect"]) == ("node.kubernetes.io/unschedulable", "NoSchedule")
    await client.patch("nodes", node, {"spec": {"unschedulable": None}})
    await scratch.until(lambda node: not node["spec"].get("taints"), "nodes", node, namespace="")


async def test_a_node_that_was_never_ready_takes_no_pod(scratch: ScratchNamespace) -> None:
    await scratch.node(ready=False)
    await scratch.pod(**scratch.on_own_nodes())
    assert "1 node(s) had untolerated taint(s)" in await reason(scratch, "taint")


async def test_a_selector_that_no_node_has_leaves_the_pod_pending(scratch: ScratchNamespace) -> None:
    await scratch.node()
    await scratch.pod(nodeSelector={"kubernetes.io/hostname": "another"})
    message = await reason(scratch, "selector")
    assert "1 node(s) didn't match Pod's node affinity/selector" in message
    event = await scratch.until_event("FailedScheduling", "p")
    assert event["type"] == "Warning"


async def test_without_any_node_the_scheduler_says_so(scratch: ScratchNamespace) -> None:
    await scratch.pod()
    assert await reason(scratch, "no nodes") == "no nodes available to schedule pods"


async def test_a_taint_keeps_pods_away_that_do_not_tolerate_it(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    node = await scratch.node()
    taint = {"key": "example.com/dedicated", "value": "etcd", "effect": "NoSchedule"}
    await client.patch("nodes", node, {"spec": {"taints": [taint]}})
    await scratch.pod("a", **scratch.on_own_nodes())
    await reason(scratch, "1 node(s) had untolerated taint(s)", "a")
    toleration = {
        "key": "example.com/dedicated",
        "operator": "Equal",
        "value": "etcd",
        "effect": "NoSchedule",
    }
    await scratch.pod("b", tolerations=[toleration], **scratch.on_own_nodes())
    assert await placed(scratch, "b") == node


async def test_anti_affinity_puts_members_on_different_nodes(scratch: ScratchNamespace) -> None:
    nodes = {await scratch.node(), await scratch.node()}
    for name in ("a", "b", "c"):
        await scratch.pod(name, labels={"app": "etcd"}, affinity=APART, **scratch.on_own_nodes())
    first, second = await placed(scratch, "a"), await placed(scratch, "b")
    assert {first, second} == nodes
    assert "2 node(s) didn't match pod anti-affinity rules" in await reason(scratch, "anti-affinity", "c")


async def test_pod_is_scheduled_to_the_node_of_its_volume(scratch: ScratchNamespace) -> None:
    await scratch.node()
    home = await scratch.node()
    await scratch.volume("data", home)
    volume = {"name": "v", "persistentVolumeClaim": {"claimName": "data"}}
    await scratch.pod(volumes=[volume], **scratch.on_own_nodes())
    assert await placed(scratch) == home


async def test_a_member_whose_node_is_cordoned_waits_for_its_volume(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    """What `kube-etcd-N` says between the eviction and the uncordon."""
    home = await scratch.node()
    for _ in range(2):
        await scratch.node()
    await scratch.volume("data", home)
    await client.patch("nodes", home, {"spec": {"unschedulable": True}})
    volume = {"name": "v", "persistentVolumeClaim": {"claimName": "data"}}
    await scratch.pod(volumes=[volume])
    message = await reason(scratch, "unschedulable")
    assert message.startswith(
        "0/3 nodes are available: 1 node(s) were unschedulable, "
        "2 node(s) didn't match PersistentVolume's node affinity."
    )
    await client.patch("nodes", home, {"spec": {"unschedulable": None}})
    assert await placed(scratch) == home


async def test_a_claim_without_a_volume_keeps_its_pod_waiting(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    home = await scratch.node()
    volume = {"name": "v", "persistentVolumeClaim": {"claimName": "data"}}
    await scratch.pod(volumes=[volume])
    await reason(scratch, 'persistentvolumeclaim "data" not found')
    await scratch.create("persistentvolumeclaims", scratch.claim("data"))
    await reason(scratch, "unbound immediate PersistentVolumeClaims")
    await scratch.volume("data", home, with_claim=False)
    assert await placed(scratch) == home


async def test_two_pods_share_a_volume_of_one_node(scratch: ScratchNamespace) -> None:
    """ReadWriteOnce is per node: nothing keeps the utility Pod from the data of a running member."""
    home = await scratch.node()
    await scratch.volume("data", home)
    volume = {"name": "v", "persistentVolumeClaim": {"claimName": "data"}}
    for name in ("a", "b"):
        await scratch.pod(name, volumes=[volume])
        assert await placed(scratch, name) == home


async def test_a_read_write_once_pod_claim_admits_one_pod(
    scratch: ScratchNamespace, kubelet: Kubelet
) -> None:
    home = await scratch.node()
    await scratch.volume("data", home, modes=["ReadWriteOncePod"])
    volume = {"name": "v", "persistentVolumeClaim": {"claimName": "data"}}
    await scratch.pod("a", volumes=[volume])
    assert await placed(scratch, "a") == home
    await scratch.pod("b", volumes=[volume])
    await reason(scratch, "ReadWriteOncePod access mode already in-use by another pod", "b")


async def test_a_no_execute_taint_removes_pods_that_do_not_tolerate_it(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet
) -> None:
    node = await scratch.node()
    kubelet.hung |= {"a", "b"}
    taint = {"key": "example.com/gone", "effect": "NoExecute"}
    await scratch.pod("a", **scratch.on_own_nodes())
    await scratch.pod("b", tolerations=[{"operator": "Exists"}], **scratch.on_own_nodes())
    await placed(scratch, "a")
    await placed(scratch, "b")
    await client.patch("nodes", node, {"spec": {"taints": [taint]}})
    going = await scratch.until(is_going, "pods", "a")
    reasons = {found["type"]: found.get("reason") for found in going["status"]["conditions"]}
    assert reasons["DisruptionTarget"] == "DeletionByTaintManager"
    assert not is_going(await scratch.get("pods", "b"))


async def test_a_toleration_for_a_time_delays_the_removal(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet
) -> None:
    node = await scratch.node()
    kubelet.hung.add("p")
    for_a_second = {
        "key": "example.com/gone",
        "operator": "Exists",
        "effect": "NoExecute",
        "tolerationSeconds": 1,
    }
    await scratch.pod(tolerations=[for_a_second], **scratch.on_own_nodes())
    await placed(scratch)
    tainted = await client.patch(
        "nodes", node, {"spec": {"taints": [{"key": "example.com/gone", "effect": "NoExecute"}]}}
    )
    assert tainted["spec"]["taints"]
    assert not is_going(await scratch.get("pods", "p"))
    await scratch.until(is_going, "pods", "p")


async def test_a_binding_is_made_once(scratch: ScratchNamespace, client: KubeClient) -> None:
    node = await scratch.node()
    await scratch.pod(schedulerName="nobody")
    body = {"metadata": {"name": "p"}, "target": {"kind": "Node", "name": node}}
    await client.create("pods", body, scratch.namespace, "p", "binding")
    assert await placed(scratch) == node
    error = await scratch.refused(409, client.create("pods", body, scratch.namespace, "p", "binding"))
    assert "is already assigned to node" in error.message
