"""Etcd StatefulSets whose pods a test declares Ready or not, without a scheduler, a kubelet or a process."""

import asyncio
import copy
from collections.abc import Collection, Sequence
from datetime import UTC, datetime
from typing import Any

from lab.kube_client import STRATEGIC_MERGE_PATCH, KubeClient
from tests.support.doubles.stateful_sets import KUBECEPTION

WITHIN = 60.0


async def create_node(client: KubeClient, name: str, *, ready: bool = True) -> None:
    """Create a node with a fresh Ready condition, true or false."""
    now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    condition = {"type": "Ready", "status": str(ready), "lastHeartbeatTime": now, "lastTransitionTime": now}
    await client.create("nodes", {"metadata": {"name": name}, "status": {"conditions": [condition]}})


async def create_etcd(
    client: KubeClient, namespace: str, nodes: Sequence[str], failed: Collection[int] = ()
) -> None:
    """Create an etcd in its own namespace, with a pod on each of these nodes; the pods in `failed` are crashing."""
    await client.create("namespaces", {"metadata": {"name": namespace}})
    made = copy.deepcopy(KUBECEPTION)
    made["metadata"]["namespace"] = namespace
    made["spec"] |= {"replicas": len(nodes), "podManagementPolicy": "Parallel"}
    await client.create("statefulsets", made, namespace)
    async with asyncio.timeout(WITHIN):
        while len(await client.list("pods", namespace)) < len(nodes):  # noqa: ASYNC110 - the server is asked
            await asyncio.sleep(0.05)
    for number, node in enumerate(nodes):
        await _run(client, namespace, f"kube-etcd-{number}", node, ready=number not in failed)


async def _run(client: KubeClient, namespace: str, pod: str, node: str, *, ready: bool) -> None:
    target = {"apiVersion": "v1", "kind": "Node", "name": node}
    binding = {"apiVersion": "v1", "kind": "Binding", "metadata": {"name": pod}, "target": target}
    await client.create("pods", binding, namespace, pod, "binding")
    state: Any = {"running": {}} if ready else {"waiting": {"reason": "CrashLoopBackOff"}}
    container = {
        "name": "etcd",
        "ready": ready,
        "restartCount": 0,
        "image": "i",
        "imageID": "i",
        "state": state,
    }
    condition = {"type": "Ready", "status": str(ready), "lastTransitionTime": "2026-01-02T03:04:05Z"}
    status = {"phase": "Running", "conditions": [condition], "containerStatuses": [container]}
    await client.patch(
        "pods",
        pod,
        {"status": status},
        namespace,
        subresource="status",
        content_type=STRATEGIC_MERGE_PATCH,
    )
