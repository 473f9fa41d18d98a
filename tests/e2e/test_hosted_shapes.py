"""A member of each hosted control plane's etcd is replaced by the command and the settings that any user has."""

import asyncio
import base64
import os
import sys
from pathlib import Path
from typing import Any

import pytest

from lab.fixture import facts_of
from lab.kube_client import KubeClient
from lab.options import LabOptions
from replace_etcd.models.result import ReplacementResult
from tests.support.product import NAMESPACE, REAL, ProductHarness, nothing_lost, product_in_lab
from tests.support.waiting import until

IN_CI = {
    ("kcp", "real"),
    ("bitnami", "simulated"),
}
MEMBERS = {("kamaji", "simulated"): 5, ("karmada", "real"): 7}
"""Where there are not three."""
RESOURCES = (
    "statefulsets",
    "services",
    "poddisruptionbudgets",
    "persistentvolumeclaims",
    "secrets",
    "configmaps",
)


def parameters() -> list[Any]:
    """Every shape on both control planes; CI runs one shape for each of the two ways in which a member is added."""
    return [
        pytest.param(
            shape,
            kubernetes,
            id=f"{shape}-{kubernetes}",
            marks=[
                pytest.mark.tier("ci" if (shape, kubernetes) in IN_CI else "all"),
                *(REAL.marks if kubernetes == "real" else []),
            ],
        )
        for shape in ("vcluster", "kamaji", "kcp", "karmada", "bitnami", "k0smotron", "kubermatic")
        for kubernetes in ("simulated", "real")
    ]


@pytest.mark.parametrize(("shape", "kubernetes"), parameters())
async def test_a_member_is_replaced(tmp_path: Path, shape: str, kubernetes: str) -> None:
    """No write is lost, no survivor restarted, and no field differs afterwards."""
    members = MEMBERS.get((shape, kubernetes), 3)
    options = LabOptions.model_validate({"shape": shape, "kubernetes": kubernetes, "members": members})
    _, failed, *_ = facts_of(options).replicas(members)
    async with (
        product_in_lab(options, tmp_path) as product,
        KubeClient.from_kubeconfig(product.lab.kubeconfig) as admin,
    ):
        before = await fields(admin)
        # The image of bitnami/etcd itself replaces a member whose etcd ends with an error.
        await product.destroy(failed, "hang" if shape == "bitnami" else "corrupt-wal")
        said = await start(product)
        handle = product.client.get_workflow_handle(
            f"replace-etcd.{NAMESPACE}", result_type=ReplacementResult
        )
        result = await product.result(handle)
        report = await product.judgement()
        assert (result.outcome, result.left) == ("replaced", []), f"{result.reason} {said}"
        await until(lambda: client_pod_is_gone(admin))
        assert await fields(admin) == before
        if shape == "bitnami":
            told = "".join(str(event) for event in (await handle.fetch_history()).events)
            assert root_password(before) not in told + (tmp_path / "worker.log").read_text()
    nothing_lost(report)
    assert report.judgement.unread_members == []
    voters = {each.id for each in report.members if each.started and each.healthy and not each.learner}
    assert len(voters) == len(report.members) == members
    assert result.old_member_id not in voters
    assert result.new_member_id in voters


def root_password(found: dict[str, Any]) -> str:
    """Return etcd's root password, which only etcd's own pods may know."""
    return base64.b64decode(found["secrets/etcd"]["data"]["etcd-root-password"]).decode()


async def start(product: ProductHarness) -> str:
    """Run `replace-etcd start` with the user cluster alone."""
    words = ("start", "--user-cluster", NAMESPACE, "--reason", "a member is destroyed")
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "replace_etcd.cli", *words),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env={**os.environ, "TEMPORAL_ADDRESS": product.client.service_client.config.target_host},
    )
    output, _ = await process.communicate()
    return output.decode()


async def client_pod_is_gone(admin: KubeClient) -> bool:
    """Kubernetes deletes it some time after the record, which owns it."""
    return all(not pod["metadata"]["name"].endswith("-client") for pod in await admin.list("pods", NAMESPACE))


async def fields(admin: KubeClient) -> dict[str, Any]:
    """Everything in the user cluster's namespace and of the nodes that somebody wrote, and which pods there are."""
    found = {f"nodes/{node['metadata']['name']}": written(node) for node in await admin.list("nodes")}
    for resource in RESOURCES:
        for item in await admin.list(resource, NAMESPACE):
            found[f"{resource}/{item['metadata']['name']}"] = written(item)
    return found | {f"pods/{pod['metadata']['name']}": {} for pod in await admin.list("pods", NAMESPACE)}


def written(item: dict[str, Any]) -> dict[str, Any]:
    """Its fields without those that the API server and the controllers fill in."""
    metadata = {key: item["metadata"].get(key) or {} for key in ("labels", "annotations", "finalizers")}
    return {**metadata, "spec": item.get("spec"), "data": item.get("data")}
