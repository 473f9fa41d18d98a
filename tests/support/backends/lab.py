"""The backend with real etcd: a lab, optionally behind the fault-injecting proxy."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from lab.binaries import etcd_assets
from lab.client import LabClient
from lab.kube_client import KubeClient
from lab.kubeconfig import read_kubeconfig
from lab.options import LabOptions
from replace_etcd.kubernetes.client.admin_cluster import connect
from replace_etcd.kubernetes.cluster import AdminCluster
from tests.support.backends import Backend, proxy_kubeconfig
from tests.support.backends.kept_lab import KEEPER
from tests.support.faults.proxy import Proxy
from tests.support.rights.requests import note_request


class LabBackend(Backend):
    """A lab and two clients with an administrator's rights: the lab's `kube` and the product's `cluster`."""

    def __init__(self, lab: LabClient, kube: KubeClient, cluster: AdminCluster) -> None:
        super().__init__(kube, lab.kubeconfig)
        self.lab = lab
        self.cluster = cluster


def newer_etcd(**options: Any) -> LabOptions:
    """Return options for a lab with the newest available etcd 3.5, whose new member joins as a learner."""
    etcd = [folder for folder in etcd_assets() if folder.name.startswith("3.5.")][-1]
    return LabOptions.model_validate({"etcd": etcd, **options})


@asynccontextmanager
async def connected_to(lab: LabClient, **kube_options: Any) -> AsyncIterator[LabBackend]:
    """Use a lab that is already running as a backend; `kube_options` are passed to `KubeClient`."""
    async with KubeClient.from_kubeconfig(lab.kubeconfig, **kube_options) as kube:
        cluster = await connect(str(lab.kubeconfig), None)
        try:
            yield LabBackend(lab, kube, cluster)
        finally:
            await cluster.close()


@asynccontextmanager
async def lab_backend(options: LabOptions, **kube_options: Any) -> AsyncIterator[LabBackend]:
    """Start a lab, or reset the kept lab. The workers reach its API server directly."""
    async with KEEPER.lab(options) as lab, connected_to(lab, **kube_options) as backend:
        yield backend


@asynccontextmanager
async def proxied_lab_backend(
    options: LabOptions, directory: Path, **kube_options: Any
) -> AsyncIterator[LabBackend]:
    """Start a lab whose API server the workers reach through the proxy. The test's own clients bypass the proxy."""
    async with (
        lab_backend(options, **kube_options) as backend,
        Proxy(read_kubeconfig(backend.lab.kubeconfig)) as proxy,
    ):
        proxy.watchers.append(note_request)
        backend.proxy, backend.worker_kubeconfig = proxy, proxy_kubeconfig(proxy, directory)
        yield backend
