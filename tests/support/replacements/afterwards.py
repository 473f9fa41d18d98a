"""Assertions that must hold after every replacement, whatever its outcome."""

from replace_etcd.kubernetes.cluster import CONFIG_MAP, NODE, POD
from tests.support.product import NAMESPACE, ProductHarness

BLOCKING = {
    "apiVersion": "policy/v1",
    "kind": "PodDisruptionBudget",
    "metadata": {"name": "blocks-the-drain", "namespace": "user-cluster-2"},
    "spec": {"maxUnavailable": 0, "selector": {}},
}


async def nothing_left_behind(product: ProductHarness) -> None:
    """Assert that no record, utility Pod or node annotation is left, and that the pod has its original flag."""
    assert await product.cluster.get(CONFIG_MAP, "kube-etcd-replacement", NAMESPACE) is None
    assert await product.cluster.get(POD, "etcd-utility-1", NAMESPACE) is None
    for node in await product.cluster.find(NODE):
        assert not [
            key for key in node["metadata"].get("annotations") or {} if key.startswith("replace-etcd/")
        ]
    pod = await product.cluster.get(POD, "kube-etcd-1", NAMESPACE)
    assert pod is not None
    assert "--initial-cluster-state=new" in pod["spec"]["containers"][0]["args"]
