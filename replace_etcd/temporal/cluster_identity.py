"""Identifies the Temporal cluster that a record belongs to, since two clusters can have the same workflow ids.

A token that is limited to one namespace may not read the cluster's id. The namespace's id is used instead, since each
cluster gives its namespaces their own ids. Workers with either kind of token may read each other's records.
"""

from temporalio.api.workflowservice.v1 import DescribeNamespaceRequest, GetClusterInfoRequest
from temporalio.client import Client
from temporalio.service import RPCError, RPCStatusCode

from replace_etcd.models.record import NAMESPACE_ID

REFUSED = (RPCStatusCode.PERMISSION_DENIED, RPCStatusCode.UNAUTHENTICATED, RPCStatusCode.UNIMPLEMENTED)


async def identify(client: Client) -> str:
    """The id of the Temporal cluster, or else of the namespace; raises RPCError if the server returns neither."""
    service = client.workflow_service
    try:
        return (await service.get_cluster_info(GetClusterInfoRequest())).cluster_id
    except RPCError as error:
        if error.status not in REFUSED:
            raise
    described = await service.describe_namespace(DescribeNamespaceRequest(namespace=client.namespace))
    return f"{NAMESPACE_ID}{described.namespace_info.id}"
