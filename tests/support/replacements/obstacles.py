"""What can make the stop of a voter cost the quorum, each for the length of a block."""

from contextlib import asynccontextmanager

from tests.support.product import NAMESPACE
from tests.support.recoveries.recovery import write

TAINT = {"key": "maintenance", "effect": "NoSchedule"}


@asynccontextmanager
async def cordoned(product, node):
    await product.kube.patch("nodes", node, {"spec": {"unschedulable": True}})
    yield
    await product.kube.patch("nodes", node, {"spec": {"unschedulable": None}})


@asynccontextmanager
async def tainted(product, node):
    await product.kube.patch("nodes", node, {"spec": {"taints": [TAINT]}})
    yield
    await product.kube.patch("nodes", node, {"spec": {"taints": None}})


@asynccontextmanager
async def frozen(product, pod):
    await product.lab.signal_member(pod, "stop")
    yield
    await product.lab.signal_member(pod, "cont")


async def start_of(product, pod):
    """Return what changes if etcd stops in this pod."""
    found = await product.kube.get("pods", pod, NAMESPACE)
    (status, *_) = found["status"]["containerStatuses"]
    return found["metadata"]["uid"], found["metadata"].get("deletionTimestamp"), status["restartCount"]


@asynccontextmanager
async def keeps_running(product, pod, *, writes_to):
    """Assert that the block does not stop etcd in this pod, and that etcd accepts a write afterwards."""
    before = await start_of(product, pod)
    yield
    assert await start_of(product, pod) == before
    await write(product, writes_to, "after")
