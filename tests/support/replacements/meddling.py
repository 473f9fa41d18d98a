"""Changes that other people and controllers make during a replacement, and two points where it waits for them.

Before the removal, the replacement waits while a PDB of another user cluster blocks the drain. After the removal, it
waits while the node stays cordoned for another replacement, so that the new member cannot start. Neither point
depends on timing.
"""

from collections.abc import Callable
from typing import Any

from temporalio.client import WorkflowHandle

from lab.binaries import default_control_plane, etcd_assets
from lab.fixture.shapes import CONFIG_MAP as OPTIONS
from lab.models import LabReport
from lab.options import LabOptions
from replace_etcd.kubernetes.cluster import CONFIG_MAP, NODE, PDB, POD, STATEFUL_SET, Patch
from replace_etcd.kubernetes.objects import Object
from replace_etcd.kubernetes.shapes.config_maps import names_in
from replace_etcd.models.record import Record
from replace_etcd.models.result import Progress, ReplacementResult
from replace_etcd.stored import record_from
from tests.support.kubernetes.readiness import is_ready
from tests.support.product import NAMESPACE, ProductHarness, replaced
from tests.support.replacements.afterwards import BLOCKING
from tests.support.waiting import until

Handle = WorkflowHandle[Any, ReplacementResult]
NODE_OF_FAILED = "node-2"
ANOTHER = "replace-etcd/cordon.user-cluster-2"
RECORD = "kube-etcd-replacement"
ROLLING = {"type": "RollingUpdate"}
WITHIN = 480.0


def etcd_35(kubernetes: str | None = None, pod_management: str = "OrderedReady") -> LabOptions:
    """Return options for a lab with an etcd whose new members join as learners."""
    etcd = next(folder for folder in etcd_assets() if folder.name.startswith("3.5."))
    return LabOptions.model_validate(
        {"etcd": etcd, "kubernetes": kubernetes or default_control_plane(), "pod_management": pod_management}
    )


async def into_the_drain(product: ProductHarness, **fields: Any) -> Handle:
    """Start a replacement, and return when it is blocked in the drain, before the removal."""
    await product.cluster.create(PDB, BLOCKING, "user-cluster-2")
    handle = await product.start(**fields)
    await product.reach(handle, "drain_node")
    return handle


async def let_it_drain(product: ProductHarness) -> None:
    """Delete the PDB that blocks the drain."""
    budget = await product.cluster.get(PDB, "blocks-the-drain", "user-cluster-2")
    assert budget is not None
    await product.cluster.delete(PDB, "blocks-the-drain", "user-cluster-2", uid=budget["metadata"]["uid"])


async def into_the_window(product: ProductHarness, node: str = NODE_OF_FAILED, **fields: Any) -> Handle:
    """Start a replacement, and return when the new member is added but cannot start."""
    handle = await into_the_drain(product, **fields)
    await annotate(product, ANOTHER, "cordoned", node)
    await let_it_drain(product)
    await product.reach(handle, "promote_member")
    return handle


async def let_it_start(product: ProductHarness, node: str = NODE_OF_FAILED) -> None:
    """Release the node on behalf of the other replacement, so that the new member can start."""

    def change(found: Object) -> Patch:
        kept = {k: v for k, v in found["metadata"]["annotations"].items() if k != ANOTHER}
        return [
            {"op": "add", "path": "/metadata/annotations", "value": kept},
            {"op": "add", "path": "/spec/unschedulable", "value": False},
        ]

    await patch_node(product, change, node)


async def a_learner_serves(product: ProductHarness) -> bool:
    """Whether a learner runs and its pod is Ready: with three Ready pods, the original PDB allows an eviction."""
    members = (await product.lab.status()).members
    pod = await product.cluster.get(POD, "kube-etcd-1", NAMESPACE)
    return is_ready(pod) and any(member.learner and member.started and member.healthy for member in members)


async def annotate(product: ProductHarness, name: str, value: str | None, node: str = NODE_OF_FAILED) -> None:
    """Set or remove an annotation of a node."""

    def change(found: Object) -> Patch:
        kept = {k: v for k, v in (found["metadata"].get("annotations") or {}).items() if k != name}
        added = {} if value is None else {name: value}
        return [{"op": "add", "path": "/metadata/annotations", "value": kept | added}]

    await patch_node(product, change, node)


async def patch_node(
    product: ProductHarness, change: Callable[[Object], Patch], node: str = NODE_OF_FAILED
) -> None:
    """Patch a node, as another party would."""
    found = await product.cluster.get(NODE, node)
    assert found is not None
    await product.cluster.patch(NODE, node, None, change(found))


async def edit(product: ProductHarness, path: str, value: object, op: str = "replace") -> None:
    """Patch the StatefulSet, as another party would."""
    operation = {"op": op, "path": path, "value": value}
    await product.cluster.patch(STATEFUL_SET, "kube-etcd", NAMESPACE, [operation])


async def stateful_set(product: ProductHarness) -> Object:
    """Read etcd's StatefulSet."""
    found = await product.cluster.get(STATEFUL_SET, "kube-etcd", NAMESPACE)
    assert found is not None
    return found


async def restart_rollout(product: ProductHarness) -> None:
    """Do what `kubectl rollout restart` does."""
    restarted = {"kubectl.kubernetes.io/restartedAt": "2026-01-01T00:00:00Z"}
    await edit(product, "/spec/template/metadata/annotations", restarted, op="add")


async def upgrade(product: ProductHarness) -> None:
    """Set a new image and add an argument in the pod template."""
    await edit(product, "/spec/template/spec/containers/0/image", "gcr.io/gke-on-prem-release/etcd:next")
    await edit(product, "/spec/template/spec/containers/0/args/-", "--snapshot-count=50000", op="add")


async def undo_the_upgrade(product: ProductHarness, before: Object) -> None:
    """Restore the pod template and the update strategy, as `left` in the result asks a person to do."""
    await edit(product, "/spec/template", before["spec"]["template"])
    await edit(product, "/spec/updateStrategy", before["spec"]["updateStrategy"])


async def pod_uids(product: ProductHarness) -> dict[str, str]:
    """Return the UID of each etcd pod."""
    pods = await product.cluster.find(POD, NAMESPACE, labels="app=kube-etcd")
    return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in pods}


async def record_of(product: ProductHarness) -> Record:
    """Read the record."""
    found = await product.cluster.get(CONFIG_MAP, RECORD, NAMESPACE)
    assert found is not None
    return record_from(found["data"])


async def asked(product: ProductHarness, handle: Handle) -> Progress:
    """Wait until the replacement waits for a person's decision."""

    async def asks() -> bool:
        return (await product.progress(handle)).waiting_for is not None

    await until(asks, within=WITHIN)
    return await product.progress(handle)


async def nothing_left(product: ProductHarness) -> None:
    """Assert that no record, utility Pod or annotation is left, and that all pods have the template's flag."""
    assert await product.cluster.get(CONFIG_MAP, RECORD, NAMESPACE) is None
    for pod in await product.cluster.find(POD, NAMESPACE):
        assert not pod["metadata"]["name"].startswith("etcd-utility")
    for node in await product.cluster.find(NODE):
        ours = [k for k in node["metadata"].get("annotations") or {} if k.startswith("replace-etcd/")]
        assert not ours, node["metadata"]["name"]
    for pod in await product.cluster.find(POD, NAMESPACE, labels="app=kube-etcd"):
        config_maps = names_in(pod, pod.container_names[0])
        assert config_maps == [OPTIONS] or flag_in(pod) == "new", pod["metadata"]["name"]


def flag_in(pod: Object) -> str:
    """Return the value of `--initial-cluster-state` in a pod's arguments."""
    flag = "--initial-cluster-state="
    words: list[str] = pod["spec"]["containers"][0]["args"]
    return next(word.removeprefix(flag) for word in words if word.startswith(flag))


def replaced_though_survivors_restarted(
    result: ReplacementResult, report: LabReport, *, restarted: list[str]
) -> None:
    """Assert what `replaced` asserts, but allow survivors that another party restarted."""
    assert report.judgement.restarted == restarted
    judgement = report.judgement.model_copy(update={"survivor_restarts": 0})
    replaced(result, report.model_copy(update={"judgement": judgement}))


def flag_of(found: Object) -> str:
    """Return the value of `--initial-cluster-state` in the StatefulSet's template."""
    return flag_in(found["spec"]["template"])
