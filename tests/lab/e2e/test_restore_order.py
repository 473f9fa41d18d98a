"""`restore.sh` beside API servers that read from the etcd that it restores: they are stopped first and started last.

An API server that goes on over a restore serves what it has cached of the later state.
"""

import asyncio
import json
import shutil
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from lab.binaries import control_plane_folder, etcd_assets
from lab.client import LabClient
from lab.fixture.names import SECRET
from lab.options import LabOptions
from lab.runner import running_lab
from replace_etcd.kubernetes.client.admin_cluster import connect
from replace_etcd.kubernetes.cluster import STATEFUL_SET
from tests.support.lab.kubectl import Kubectl, KubectlError
from tests.support.product import NAMESPACE
from tests.support.recoveries.restore_script import IMAGE, SCRIPT, saved_from, typed

CERTIFICATES = "/certificates"
FLAGS = (
    "--etcd-servers=https://kube-etcd-0.kube-etcd:2379,https://kube-etcd-1.kube-etcd:2379,https://kube-etcd-2.kube-etcd:2379",
    f"--etcd-cafile={CERTIFICATES}/etcdCA.crt --etcd-certfile={CERTIFICATES}/etcd.crt",
    f"--etcd-keyfile={CERTIFICATES}/etcd.key --service-account-key-file={CERTIFICATES}/etcd.crt",
    f"--service-account-signing-key-file={CERTIFICATES}/etcd.key --service-account-issuer=https://user-cluster",
    "--service-cluster-ip-range=10.97.0.0/16 --disable-admission-plugins=ServiceAccount --anonymous-auth=false",
    "--authorization-mode=AlwaysAllow --cert-dir=/tmp/serving --token-auth-file=/tmp/tokens",
)
START = f"echo secret,ann,1 >/tmp/tokens; exec kube-apiserver {' '.join(FLAGS)}"
API = ("kubectl", "--server=https://127.0.0.1:6443", "--insecure-skip-tls-verify", "--token=secret")
CLIENTS = {"kube-apiserver": 1, "gke-master-etcd-maintenance": 1}
pytestmark = [
    pytest.mark.tier("all"),
    pytest.mark.needs("namespaces", "kubernetes", "kubectl", "etcd-3.5"),
    pytest.mark.timeout(900),
]


def newest_etcd() -> Path:
    """Return an etcd release whose etcdutl can increase the revision."""
    return next(folder for folder in etcd_assets() if folder.name.startswith("3.5."))


def tools(directory: Path, etcd: Path) -> Path:
    """A folder with the programs of etcd and of Kubernetes: a lab's containers find them on their PATH."""
    for source in (etcd, control_plane_folder()):
        shutil.copytree(source, directory, dirs_exist_ok=True)
    return directory


async def run_api_server(lab: LabClient) -> None:
    """Run one real API server instead of the lab's three placeholders."""
    container = {
        "name": "kube-apiserver",
        "image": "registry.example/kube-apiserver:lab",
        "command": ["/bin/sh", "-c", START],
        "volumeMounts": [{"name": "certificates", "mountPath": CERTIFICATES}],
    }
    secret = {"name": "certificates", "secret": {"secretName": SECRET}}
    cluster = await connect(str(lab.kubeconfig), None)
    try:
        patch: list[dict[str, Any]] = [
            {"op": "replace", "path": "/spec/replicas", "value": 1},
            {"op": "replace", "path": "/spec/template/spec/containers", "value": [container]},
            {"op": "add", "path": "/spec/template/spec/volumes", "value": [secret]},
        ]
        await cluster.patch(STATEFUL_SET, "kube-apiserver", NAMESPACE, patch)
    finally:
        await cluster.close()


async def answer(kubectl: Kubectl, *words: str) -> str:
    """Return the response of the user cluster's API server, once it is ready."""
    inside = ("exec", "kube-apiserver-0", "--", *API)
    async with asyncio.timeout(180):
        while True:
            try:
                await kubectl(*inside, "get", "--raw=/readyz")
            except KubectlError:
                await asyncio.sleep(0.5)
            else:
                return await kubectl(*inside, *words)


def scaled(audit_log: Path) -> list[tuple[str, int]]:
    """Return each scaled workload with its replica count, in the order of the requests."""
    entries = [json.loads(line) for line in audit_log.read_text().splitlines()]
    return [
        (entry["objectRef"]["name"], change["value"])
        for entry in entries
        if entry["verb"] == "patch" and entry.get("responseStatus", {}).get("code") == 200
        if isinstance(entry.get("requestObject"), list)
        for change in entry["requestObject"]
        if (change["op"], change["path"]) == ("add", "/spec/replicas")
    ]


async def test_api_servers_are_stopped_first_and_started_last(tmp_path: Path) -> None:
    options = LabOptions(
        etcd=tools(tmp_path / "tools", newest_etcd()), kubernetes="real", audit_log=tmp_path / "audit.log"
    )
    async with running_lab(options) as lab:
        kubectl = Kubectl(lab.kubeconfig, NAMESPACE, tmp_path)
        await run_api_server(lab)
        await answer(kubectl, "create", "configmap", "before")
        product: Any = SimpleNamespace(lab=lab)
        snapshot = await saved_from(product, "kube-etcd-2", tmp_path)
        await answer(kubectl, "create", "configmap", "later")
        for replica in ("kube-etcd-0", "kube-etcd-1"):
            await lab.destroy(replica, "corrupt-wal")

        damaged = tmp_path / "damaged.db"
        damaged.write_bytes(snapshot.read_bytes()[:-1000])
        code, said = await typed(product, tmp_path, SCRIPT, NAMESPACE, damaged, IMAGE)
        assert (code, "neither etcd nor its data" in said) == (1, True), said
        assert scaled(tmp_path / "audit.log") == [], said

        code, said = await typed(product, tmp_path, SCRIPT, NAMESPACE, snapshot, IMAGE)
        assert code == 0, said
        assert "cannot raise the revision" not in said, said
        order = scaled(tmp_path / "audit.log")
        assert dict(order[:2]) == dict.fromkeys(CLIENTS, 0), said
        assert (order[2:4], dict(order[4:])) == ([("kube-etcd", 0), ("kube-etcd", 3)], CLIENTS), said
        found = await answer(kubectl, "get", "configmaps", "--namespace=default", "--output=name")
        assert "configmap/before" in found
        assert "configmap/later" not in found
        await answer(kubectl, "create", "configmap", "later")
