"""Runs the product with the service account of deploy/kubernetes/rbac.yaml, or of the chart, and no other rights."""

import json
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import yaml

from lab.client import LabClient
from lab.kube_client import KubeClient
from lab.options import LabOptions
from lab.runner import running_lab
from replace_etcd.diagnosis.observation.permissions import Right
from replace_etcd.kubernetes.client.admin_cluster import connect
from replace_etcd.models.plan import Plan
from replace_etcd.temporal.replacements import has_worker
from tests.support.activity_harness import ActivityHarness
from tests.support.backends.lab import connected_to
from tests.support.lab.kubectl import Kubectl
from tests.support.product import NAMESPACE, ProductHarness, running_product
from tests.support.rights.rbac import DRAINS_NODES, FILE
from tests.support.waiting import until

ACCOUNT = "replace-etcd"
USER = f"system:serviceaccount:{ACCOUNT}:{ACCOUNT}"
ONLY_REPLICA = f"{DRAINS_NODES[0]}!={DRAINS_NODES[1]}"
Json = dict[str, Any]


class Identity:
    """The worker's service account in a lab, and its requests in the API server's audit log."""

    def __init__(self, lab: LabClient, directory: Path, admin: KubeClient) -> None:
        self.lab = lab
        self.admin = admin
        self.kubeconfig = directory / "worker.kubeconfig"
        self.audit_log = directory / "audit.log"
        self._directory = directory

    async def grant(self, *, whole_node: bool, manifests: str = "") -> None:
        """Apply the manifests, or else the RBAC file as its header describes, and write the account's kubeconfig."""
        kubectl = Kubectl(self.lab.kubeconfig, "", self._directory)
        if manifests:
            await kubectl("create", "namespace", ACCOUNT)
            await kubectl("apply", "-f", "-", feed=manifests)
        else:
            await kubectl("apply", "-f", str(FILE), *(() if whole_node else ("-l", ONLY_REPLICA)))
        await self.write_kubeconfig()

    async def write_kubeconfig(self) -> None:
        """Write a kubeconfig with a token of the account, which must exist."""
        kubectl = Kubectl(self.lab.kubeconfig, "", self._directory)
        token = await kubectl("create", "token", ACCOUNT, "--namespace", ACCOUNT)
        config = yaml.safe_load(self.lab.kubeconfig.read_text())
        config["users"][0]["user"] = {"token": token.strip()}
        self.kubeconfig.write_text(yaml.safe_dump(config))

    async def plan(self, **fields: Any) -> Plan:
        """Run the preflight as this account."""
        cluster = await connect(str(self.kubeconfig), None)
        try:
            return await ActivityHarness(cluster).plan(**fields)
        finally:
            await cluster.close()

    async def allowed(self, right: Right) -> bool:
        """Ask the API server whether the account has a right. A changed role takes effect after a delay."""
        cluster = await connect(str(self.kubeconfig), None)
        try:
            what = (right.verb, right.group, right.resource, right.namespace)
            return await cluster.permitted(*what, subresource=right.subresource, name=right.name)
        finally:
            await cluster.close()

    async def write(self, role: Json) -> None:
        """Replace the role of the same name."""
        resource, metadata = f"{role['kind'].lower()}s", role["metadata"]
        await self.admin.replace(resource, role, metadata.get("namespace", ""))

    def entries(self) -> list[Json]:
        """Return the audit log entries of this account's requests."""
        written, _, _ = self.audit_log.read_text().rpartition("\n")  # the last line may still be written
        entries = [json.loads(line) for line in written.splitlines()]
        return [entry for entry in entries if entry["user"]["username"] == USER and "objectRef" in entry]

    def refused(self) -> set[str]:
        """Return the requests that were forbidden."""
        forbidden = [e for e in self.entries() if e.get("responseStatus", {}).get("code") == 403]
        return {f"{e['verb']} {e['requestURI']}" for e in forbidden}

    def unused(self, granted: Iterable[Right]) -> set[Right]:
        """Return the rights that no request has used. A namespaced right counts as used before a cluster-wide one."""
        left = set(granted)
        for entry in self.entries():
            matching = [right for right in left if _covers(right, entry["verb"], entry["objectRef"])]
            named = [right for right in granted if _covers(right, entry["verb"], entry["objectRef"])]
            narrow = [right for right in named if right.namespace is not None]
            left -= set(narrow) if narrow else set(matching)
        return left


def _covers(right: Right, verb: str, wanted: Json) -> bool:
    return (
        (right.verb, right.group, right.resource) == (verb, wanted.get("apiGroup", ""), wanted["resource"])
        and right.subresource == wanted.get("subresource", "")
        and right.namespace in (None, wanted.get("namespace"))
        and right.name in ("", wanted.get("name"))
    )


@asynccontextmanager
async def identity(
    kubernetes: str, directory: Path, *, whole_node: bool, manifests: str = "", **options: Any
) -> AsyncIterator[Identity]:
    """Start a lab, and create the account with its rights and its token."""
    own = {"kubernetes": kubernetes, "audit_log": directory / "audit.log"}
    chosen = LabOptions.model_validate(own | options)
    async with running_lab(chosen) as lab, KubeClient.from_kubeconfig(lab.kubeconfig) as admin:
        made = Identity(lab, directory, admin)
        await made.grant(whole_node=whole_node, manifests=manifests)
        yield made


@asynccontextmanager
async def product_with_account(who: Identity, directory: Path) -> AsyncIterator[ProductHarness]:
    """Start Temporal and a worker with this account, which keeps snapshots and whose janitor reads one namespace."""
    snapshots = directory / "snapshots"
    snapshots.mkdir()
    environment = {
        "KUBECONFIG": str(who.kubeconfig),
        "REPLACE_ETCD_NAMESPACES": NAMESPACE,
        "REPLACE_ETCD_JANITOR_INTERVAL_SECONDS": "1",
        "REPLACE_ETCD_SNAPSHOT_DIR": str(snapshots),
    }
    async with (
        running_product(connected_to(who.lab), directory) as product,
        product.with_worker(**environment),
    ):
        await until(lambda: has_worker(product.client, "replace-etcd"))
        yield product
