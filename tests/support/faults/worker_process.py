"""Runs `worker.py` as it is deployed, except that each request to the API server names its activity.

Each activity gets its own client, whose server address contains the activity's name, so that the proxy can select its
requests. The product is not changed for this.

Run: `python -m tests.support.faults.worker_process PROXY_URL [hurry]`.
"""

import asyncio
import sys
from collections.abc import Callable
from functools import partial
from typing import Any

from kubernetes.aio.client import Configuration
from temporalio import activity

import worker
from replace_etcd.etcd import client
from replace_etcd.kubernetes.client import admin_cluster, api_server, websocket
from replace_etcd.kubernetes.client.admin_cluster import KubernetesCluster
from replace_etcd.runs import step
from tests.support.faults.killer import again_and_again
from tests.support.faults.lease import short_lease
from tests.support.faults.proxy import PREFIX
from workflows.engine import activities

HURRY = 3


def connected(address: str) -> KubernetesCluster:
    """Return the product's Kubernetes client for an address without TLS."""
    configuration = Configuration()
    configuration.host = address
    configuration.verify_ssl = False  # there is no TLS, and this saves loading the CA certificates
    return KubernetesCluster(configuration)


class ClusterOfEach:
    """An `AdminCluster` that delegates to a separate client for each activity."""

    def __init__(self, proxy: str) -> None:
        self._proxy = proxy
        self._clusters: dict[str, KubernetesCluster] = {}

    def __getattr__(self, name: str) -> Callable[..., Any]:
        kind = activity.info().activity_type if activity.in_activity() else "worker"
        if kind not in self._clusters:
            self._clusters[kind] = connected(f"{self._proxy}/{PREFIX}/{kind}")
        method: Callable[..., Any] = getattr(self._clusters[kind], name)
        return method

    async def close(self) -> None:
        """Close the connections."""
        await asyncio.gather(*(cluster.close() for cluster in self._clusters.values()))


def hurry() -> None:
    """Shorten the lease, the timeouts of requests, and the heartbeat timeout after which a worker counts as lost."""
    short_lease().start()
    api_server.REQUEST_SECONDS /= HURRY
    api_server.ANSWER_SECONDS /= HURRY
    websocket.HANDSHAKE_SECONDS /= HURRY
    client.EXEC_MARGIN_SECONDS /= HURRY
    step.HEARTBEAT_SECONDS = 1.0
    activities.HEARTBEAT /= 2


def main(proxy: str, *options: str) -> int:
    """Run `worker.main` with a separate Kubernetes client for each activity."""
    if "hurry" in options:
        hurry()
    clusters = ClusterOfEach(proxy)

    async def connect(*_: object) -> ClusterOfEach:
        return clusters

    admin_cluster.connect = connect  # type: ignore[assignment]
    return worker.main()


if __name__ == "__main__":
    again_and_again(partial(main, *sys.argv[1:]))
