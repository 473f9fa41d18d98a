"""The admin clusters on which a `ProductHarness` can run.

- `lab.LabBackend`: real etcd on the lab's own nodes. It starts in seconds, and most end-to-end tests use it.
- `real_nodes.RealNodesBackend`: real etcd under real kubelets, for failures of images, probes, volumes and nodes.
- `model.ModelBackend`: a model of etcd and of the nodes, for tests that need dozens of user clusters.
"""

from pathlib import Path

import yaml

from lab.kube_client import KubeClient
from tests.support.faults.proxy import Proxy


class Backend:
    """A running admin cluster: the administrator's client, and how workers reach the API server."""

    def __init__(self, kube: KubeClient, worker_kubeconfig: Path, proxy: Proxy | None = None) -> None:
        self.kube = kube
        self.worker_kubeconfig = worker_kubeconfig
        self.proxy = proxy
        """The fault-injecting proxy between the workers and the API server, if there is one."""


def proxy_kubeconfig(proxy: Proxy, directory: Path) -> Path:
    """Write a kubeconfig that sends a worker's requests through the proxy, which needs no credentials."""
    content = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "lab", "cluster": {"server": proxy.address("worker")}}],
        "users": [{"name": "lab", "user": {}}],
        "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "lab"}}],
        "current-context": "lab",
    }
    path = directory / "proxy.kubeconfig"
    path.write_text(yaml.safe_dump(content))
    return path
