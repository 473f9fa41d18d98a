"""A worker identity that has only the rights that a test grants."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from lab.control_plane import ControlPlane
from lab.kubeconfig import write_kubeconfig
from lab.pki import AdminPki
from replace_etcd.diagnosis.observation.permissions import Right
from replace_etcd.kubernetes.client.admin_cluster import connect
from replace_etcd.kubernetes.cluster import AdminCluster
from tests.support.lab.scratch_namespace import ScratchNamespace

RBAC = "rbac.authorization.k8s.io"


@pytest.fixture
async def worker(
    control_plane: ControlPlane, pki: AdminPki, scratch: ScratchNamespace, tmp_path: Path
) -> AsyncIterator[AdminCluster]:
    """Provide a worker identity with its own certificate and no rights."""
    name = scratch.unique("worker")
    kubeconfig = write_kubeconfig(
        tmp_path / "kubeconfig",
        server=control_plane.url,
        ca=pki.ca,
        client=pki.client(name, user=scratch.namespace),
    )
    connected = await connect(str(kubeconfig), None)
    yield connected
    await connected.close()


async def grant(scratch: ScratchNamespace, wanted: list[Right]) -> None:
    """Grant the rights in one ClusterRole; these tests do not check the namespace of each right."""
    name = scratch.unique("replace-etcd")
    rules = [
        {
            "apiGroups": [right.group],
            "resources": [f"{right.resource}/{right.subresource}" if right.subresource else right.resource],
            "verbs": [right.verb],
        }
        | ({"resourceNames": [right.name]} if right.name else {})
        for right in wanted
    ]
    for kind in ("clusterroles", "clusterrolebindings"):
        scratch.own(kind, name)
    await scratch.client.create("clusterroles", {"metadata": {"name": name}, "rules": rules})
    subject = {"kind": "User", "name": scratch.namespace, "apiGroup": RBAC}
    reference = {"kind": "ClusterRole", "name": name, "apiGroup": RBAC}
    body = {"metadata": {"name": name}, "roleRef": reference, "subjects": [subject]}
    await scratch.client.create("clusterrolebindings", body)
