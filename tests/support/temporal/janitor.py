"""Starts the janitor for one user cluster, as the command line does."""

import asyncio

from temporalio.client import Client

from replace_etcd.models.janitor import Restored, RestoreResult
from tests.support.product import NAMESPACE, WITHIN

TYPE = "RestoreInterruptedReplacement"
CHILD = f"restore-etcd.{NAMESPACE}"


async def restore(client: Client, workflow_id: str = CHILD, **fields: str) -> Restored:
    """Run the janitor for the user cluster, and return the result for its record."""
    handle = await client.start_workflow(
        TYPE,
        {"user_cluster": NAMESPACE, **fields},
        id=workflow_id,
        task_queue="replace-etcd",
        result_type=RestoreResult,
    )
    async with asyncio.timeout(WITHIN):
        result: RestoreResult = await handle.result()
    (record,) = result.records
    return record
