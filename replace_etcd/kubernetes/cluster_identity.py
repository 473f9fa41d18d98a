"""Reads the identity of the cluster that a client is connected to, and notes it in a plan."""

from contextlib import suppress
from urllib.parse import urlsplit

from replace_etcd.kubernetes.client.configuration import Configuration
from replace_etcd.kubernetes.cluster import NAMESPACE, AdminCluster
from replace_etcd.models.cluster_identity import ClusterIdentity
from replace_etcd.models.errors import Forbidden, ReplacementError
from replace_etcd.models.plan import Plan
from replace_etcd.runs.toolbox import Toolbox

LONGEST_NAME_OR_ADDRESS = 253


async def identify(cluster: AdminCluster, admin_cluster: str = "") -> ClusterIdentity:
    """Return the cluster's name, address and UID. The permission to read the UID is optional."""
    found = None
    with suppress(Forbidden):
        found = await cluster.get(NAMESPACE, "kube-system")
    uid = found.uid if found else ""
    return name_of(cluster, admin_cluster).model_copy(update={"uid": uid})


async def identify_for_plan(cluster: AdminCluster, admin_cluster: str) -> ClusterIdentity:
    """Return the cluster's name and address, and its UID only if the cluster has no name.

    The address alone identifies nothing: a worker in a Pod sees an address such as 10.96.0.1 in many clusters.
    """
    named = name_of(cluster, admin_cluster)
    if named.server and not named.name:
        with suppress(ReplacementError):  # the checks report an API server that does not answer
            return await identify(cluster)
    return named


def name_of(cluster: AdminCluster, admin_cluster: str = "") -> ClusterIdentity:
    """Return the name and the address with which the client was made, without a password in the address."""
    configuration: Configuration = getattr(cluster, "configuration", Configuration())
    address = urlsplit(configuration.host)
    server = address._replace(netloc=address.netloc.rpartition("@")[2]).geturl().rstrip("/")
    return ClusterIdentity(
        name=(admin_cluster or configuration.context)[:LONGEST_NAME_OR_ADDRESS],
        server=server[:LONGEST_NAME_OR_ADDRESS],
    )


async def as_made_by(tools: Toolbox, plan: Plan) -> Plan:
    """Return the plan with the worker's cluster, and with the worker's policy for approvals."""
    cluster = await identify_for_plan(tools.cluster, tools.settings.admin_cluster)
    policy = {
        "needs_approval": tools.settings.require_approval,
        "needs_verified_approval": tools.settings.only_verified_approvals,
    }
    return plan.model_copy(update={"cluster": cluster, **policy})
