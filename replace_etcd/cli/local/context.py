"""Compares the cluster of the person's kubeconfig with the cluster of a shared worker.

The two are the same only if an object has the same UID in both. Names and addresses prove nothing: tunnels give one
cluster many addresses, and the Pods of many clusters reach their API servers at the same address.
"""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from replace_etcd.cli.local import LocalError
from replace_etcd.kubernetes.client import admin_cluster
from replace_etcd.kubernetes.client.configuration import Overrides
from replace_etcd.kubernetes.client.kubeconfig import default_kubeconfig
from replace_etcd.kubernetes.cluster import STATEFUL_SET, AdminCluster
from replace_etcd.kubernetes.cluster_identity import identify, name_of
from replace_etcd.models.cluster_identity import ClusterIdentity
from replace_etcd.models.errors import Forbidden, ReplacementError
from replace_etcd.runtime.waiting import waiting_for

ANSWER_SECONDS = 15.0


class Context:
    """The cluster that kubectl would use. Its methods raise `LocalError` if the API server does not answer."""

    def __init__(self, cluster: AdminCluster, identity: ClusterIdentity) -> None:
        self._cluster, self.identity = cluster, identity

    async def is_same(self, other: ClusterIdentity) -> bool | None:
        """Whether the other cluster is this one; None if there is no object that both sides may read."""
        if self.identity.uid and other.uid:
            return self.identity.uid == other.uid
        for place, uid in other.stateful_sets.items():
            namespace, _, name = place.partition("/")
            async with _answering(self._cluster):
                with suppress(Forbidden):
                    found = await self._cluster.get(STATEFUL_SET, name, namespace)
                    return found is not None and found.uid == uid
        return None


@asynccontextmanager
async def open_context(context: str | None, overrides: Overrides) -> AsyncIterator[Context]:
    """Connect as kubectl does; raise `LocalError` if there is no kubeconfig, or if it cannot be used."""
    paths = os.environ.get("KUBECONFIG") or default_kubeconfig()
    if not paths and not os.environ.get("KUBERNETES_SERVICE_HOST"):
        raise LocalError("there is no ~/.kube/config; name a kubeconfig with --kubeconfig or KUBECONFIG")
    try:
        cluster = await admin_cluster.connect(paths, context, None, overrides)
    except admin_cluster.ConfigException as error:
        raise LocalError(str(error)) from error
    try:
        async with _answering(cluster):
            identity = await identify(cluster)
        yield Context(cluster, identity)
    finally:
        await cluster.close()


@asynccontextmanager
async def _answering(cluster: AdminCluster) -> AsyncIterator[None]:
    try:
        async with asyncio.timeout(ANSWER_SECONDS):
            with waiting_for(f"your context's {name_of(cluster)}"):
                yield
    except (ReplacementError, TimeoutError) as error:
        why = str(error) or f"no answer within {ANSWER_SECONDS:.0f} s"
        raise LocalError(f"your context's {name_of(cluster)} cannot be read: {why}") from error
