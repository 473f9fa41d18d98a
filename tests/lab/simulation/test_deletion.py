"""Deletion: preconditions, a pod's grace, finalizers, dependents, namespaces, claims in use."""

from typing import Any

import pytest

from lab.kube_client import KubeClient
from tests.support.lab.kubelet import Kubelet
from tests.support.lab.scratch_namespace import ScratchNamespace, is_going, uid_of

Json = dict[str, Any]
OTHER = "11111111-2222-3333-4444-555555555555"


async def test_a_deleted_object_is_answered_with_success(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    created = await scratch.create("configmaps", {"metadata": {"name": "c"}})
    answer = await client.delete("configmaps", "c", scratch.namespace)
    assert answer["kind"] == "Status"
    assert answer["status"] == "Success"
    assert answer["details"]["uid"] == uid_of(created)


@pytest.mark.parametrize("field", ["uid", "resourceVersion"])
async def test_a_precondition_that_does_not_hold_is_a_conflict(
    scratch: ScratchNamespace, client: KubeClient, field: str
) -> None:
    await scratch.create("configmaps", {"metadata": {"name": "c"}})
    options = {"preconditions": {field: OTHER if field == "uid" else "1"}}
    error = await scratch.refused(409, client.delete("configmaps", "c", scratch.namespace, options))
    assert error.reason == "Conflict"
    assert "in the precondition" in error.message
    assert await client.find("configmaps", "c", scratch.namespace)


async def test_matching_preconditions_allow_the_deletion(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    metadata = (await scratch.create("configmaps", {"metadata": {"name": "c"}}))["metadata"]
    wanted = {"uid": metadata["uid"], "resourceVersion": metadata["resourceVersion"]}
    await client.delete("configmaps", "c", scratch.namespace, {"preconditions": wanted})
    assert await client.find("configmaps", "c", scratch.namespace) is None


async def test_deleting_a_missing_object_is_not_found(scratch: ScratchNamespace, client: KubeClient) -> None:
    error = await scratch.refused(404, client.delete("pods", "p", scratch.namespace))
    assert error.reason == "NotFound"


async def test_a_dry_run_deletes_nothing(scratch: ScratchNamespace, client: KubeClient) -> None:
    await scratch.create("configmaps", {"metadata": {"name": "c"}})
    await client.delete("configmaps", "c", scratch.namespace, None, dryRun="All")
    assert await client.find("configmaps", "c", scratch.namespace)


async def test_unscheduled_pod_is_deleted_at_once(scratch: ScratchNamespace, client: KubeClient) -> None:
    await scratch.pod(nodeSelector={"nowhere": "true"})
    await client.delete("pods", "p", scratch.namespace)
    assert await client.find("pods", "p", scratch.namespace) is None


async def test_a_pod_on_a_node_is_marked_and_waits_for_its_kubelet(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    await scratch.pod(nodeName="somewhere")
    answer = await client.delete("pods", "p", scratch.namespace)
    assert answer["kind"] == "Pod"
    assert answer["metadata"]["deletionGracePeriodSeconds"] == 30
    assert is_going(await scratch.get("pods", "p"))
    await client.delete("pods", "p", scratch.namespace, {"gracePeriodSeconds": 0})
    assert await client.find("pods", "p", scratch.namespace) is None


async def test_pods_own_grace_period_applies(scratch: ScratchNamespace, client: KubeClient) -> None:
    await scratch.pod(nodeName="somewhere", terminationGracePeriodSeconds=1)
    answer = await client.delete("pods", "p", scratch.namespace)
    assert answer["metadata"]["deletionGracePeriodSeconds"] == 1


async def test_a_grace_period_can_be_shortened_and_not_lengthened(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    await scratch.pod(nodeName="somewhere")
    for asked, granted in ((20, 20), (25, 20), (5, 5)):
        await client.delete("pods", "p", scratch.namespace, {"gracePeriodSeconds": asked})
        pod = await scratch.get("pods", "p")
        assert pod["metadata"]["deletionGracePeriodSeconds"] == granted


async def test_a_kubelet_confirms_the_deletion(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet
) -> None:
    created = await scratch.pod(nodeName="somewhere")
    await client.delete("pods", "p", scratch.namespace)
    await scratch.until_gone("pods", "p", uid_of(created))


async def test_a_finalizer_holds_an_object(scratch: ScratchNamespace, client: KubeClient) -> None:
    await scratch.create("configmaps", {"metadata": {"name": "c", "finalizers": ["example.com/hold"]}})
    answer = await client.delete("configmaps", "c", scratch.namespace)
    assert answer["kind"] == "ConfigMap"
    assert is_going(answer)
    await client.patch("configmaps", "c", {"metadata": {"finalizers": None}}, scratch.namespace)
    assert await client.find("configmaps", "c", scratch.namespace) is None


async def test_name_of_a_terminating_object_cannot_be_reused(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    body = {"metadata": {"name": "c", "finalizers": ["example.com/hold"]}}
    await scratch.create("configmaps", body)
    await client.delete("configmaps", "c", scratch.namespace)
    error = await scratch.refused(409, scratch.create("configmaps", body))
    assert error.reason == "AlreadyExists"
    await client.patch("configmaps", "c", {"metadata": {"finalizers": None}}, scratch.namespace)


@pytest.mark.parametrize("policy", [None, "Background", "Foreground"])
async def test_dependents_are_deleted_with_their_owner(
    scratch: ScratchNamespace, client: KubeClient, policy: str | None
) -> None:
    owner, dependent = await owner_and_dependent(scratch)
    options = {"propagationPolicy": policy} if policy else None
    await client.delete("configmaps", "owner", scratch.namespace, options)
    await scratch.until_gone("configmaps", "dependent", uid_of(dependent))
    await scratch.until_gone("configmaps", "owner", uid_of(owner))


async def test_orphans_stay_and_lose_their_owner(scratch: ScratchNamespace, client: KubeClient) -> None:
    owner, _ = await owner_and_dependent(scratch)
    await client.delete("configmaps", "owner", scratch.namespace, {"propagationPolicy": "Orphan"})
    await scratch.until_gone("configmaps", "owner", uid_of(owner))
    left = await scratch.get("configmaps", "dependent")
    assert not left["metadata"].get("ownerReferences")


async def test_object_whose_owner_never_existed_is_collected(scratch: ScratchNamespace) -> None:
    reference = {"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": OTHER}
    created = await scratch.create("configmaps", {"metadata": {"name": "c", "ownerReferences": [reference]}})
    await scratch.until_gone("configmaps", "c", uid_of(created))


async def test_the_pods_of_a_deleted_stateful_set_go_too(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet
) -> None:
    await scratch.stateful_set(podManagementPolicy="Parallel")
    await scratch.until_pods(lambda pods: len(pods) == 3)
    await client.delete("statefulsets", "etcd", scratch.namespace)
    await scratch.until_no_pods()


async def test_a_collection_is_deleted_by_selector(scratch: ScratchNamespace, client: KubeClient) -> None:
    for name, labels in (("a", {"x": "1"}), ("b", {"x": "1"}), ("c", {"x": "2"})):
        await scratch.create("configmaps", {"metadata": {"name": name, "labels": labels}})
    path = f"/api/v1/namespaces/{scratch.namespace}/configmaps"
    await client.request("DELETE", path, params={"labelSelector": "x=1"})
    left = await client.list("configmaps", scratch.namespace, labelSelector="x")
    assert [obj["metadata"]["name"] for obj in left] == ["c"]


async def test_terminating_namespace_deletes_its_objects_and_admits_no_new_ones(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    name = f"{scratch.namespace}-2"
    await client.create("namespaces", {"metadata": {"name": name}})
    held = {"metadata": {"name": "c", "finalizers": ["example.com/hold"]}}
    await client.create("configmaps", held, name)
    await client.create("secrets", {"metadata": {"name": "s"}}, name)
    await client.delete("namespaces", name)
    error = await scratch.refused(403, client.create("configmaps", {"metadata": {"name": "d"}}, name))
    assert error.status["details"]["causes"][0]["reason"] == "NamespaceTerminating"
    await scratch.until(is_going, "configmaps", "c", namespace=name)
    namespace = await client.get("namespaces", name)
    assert namespace["status"]["phase"] == "Terminating"
    await client.patch("configmaps", "c", {"metadata": {"finalizers": None}}, name)
    await scratch.until_gone("namespaces", name, uid_of(namespace), namespace="", within=30)


async def test_a_claim_that_a_pod_uses_outlives_its_deletion(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = await scratch.create(
        "persistentvolumeclaims", {"metadata": {"name": "data"}, "spec": {**spec, "storageClassName": ""}}
    )
    volume = {"name": "v", "persistentVolumeClaim": {"claimName": "data"}}
    await scratch.pod(volumes=[volume], nodeName="somewhere")
    await client.delete("persistentvolumeclaims", "data", scratch.namespace)
    assert is_going(await scratch.get("persistentvolumeclaims", "data"))
    await client.delete("pods", "p", scratch.namespace, {"gracePeriodSeconds": 0})
    await scratch.until_gone("persistentvolumeclaims", "data", uid_of(claim))


async def owner_and_dependent(scratch: ScratchNamespace) -> tuple[Json, Json]:
    owner = await scratch.create("configmaps", {"metadata": {"name": "owner"}})
    reference = {"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": uid_of(owner)}
    body = {"metadata": {"name": "dependent", "ownerReferences": [reference | {"blockOwnerDeletion": True}]}}
    return owner, await scratch.create("configmaps", body)
