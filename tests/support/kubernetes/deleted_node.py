"""Deletes a Node whose machine was lost without a drain."""

from replace_etcd.kubernetes.cluster import NODE, POD, AdminCluster


async def delete_node(cluster: AdminCluster, name: str) -> None:
    """Delete the Node as a cloud controller does; Kubernetes deletes its pods within a minute."""
    node = await cluster.get(NODE, name)
    assert node is not None
    await cluster.delete(NODE, name, None, uid=node["metadata"]["uid"])
    await delete_pods(cluster, name)


async def delete_pods(cluster: AdminCluster, name: str) -> None:
    """Force-delete the node's pods, as for the taint `out-of-service`: no kubelet is there to stop them."""
    for pod in await cluster.find(POD, fields=f"spec.nodeName={name}"):
        metadata = pod["metadata"]
        await cluster.delete(POD, metadata["name"], metadata["namespace"], uid=metadata["uid"], grace=0)
