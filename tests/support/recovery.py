"""Runs `RecoverEtcd` on a `ProductHarness`, and answers its questions."""

import asyncio

from replace_etcd.models.result import ReplacementResult
from tests.support.product import NAMESPACE, POLL, WITHIN


async def start_recovery(product, user_cluster=NAMESPACE, **fields):
    return await product.client.start_workflow(
        "RecoverEtcd",
        {"user_cluster": user_cluster, **fields},
        id=f"recover-etcd.{user_cluster}",
        task_queue="replace-etcd",
        result_type=ReplacementResult,
    )


async def next_question(product, handle, after=None):
    """Return the progress once the run asks a question other than `after`, or has ended."""
    async with asyncio.timeout(WITHIN):
        while True:
            progress = await product.progress(handle)
            if progress.outcome or progress.waiting_for not in (None, after):
                return progress
            await asyncio.sleep(5 * POLL)


async def approve(handle, name):
    await handle.execute_update("approve", {"approver": "ann", "confirm": name})


async def recover(product, name, user_cluster=NAMESPACE, **fields):
    """Run a recovery of the StatefulSet `name`, approve it, and return its result. A hold fails the test."""
    handle = await start_recovery(product, user_cluster, **fields)
    progress = await next_question(product, handle)
    if progress.waiting_for == "approval":
        await approve(handle, name)
        progress = await next_question(product, handle, "approval")
    if progress.waiting_for == "node":
        await handle.execute_update("confirm_node_down", {"by": "ann", "reason": "it is off"})
        progress = await next_question(product, handle, "node")
    assert not progress.waiting_for, progress.reason
    return await product.result(handle)


async def workloads(product, namespace=NAMESPACE):
    """Return what a recovery changes and must restore, and the names of its own objects that are left."""
    found = {}
    for kind in ("statefulsets", "deployments", "services"):
        for each in await product.kube.list(kind, namespace):
            notes = {
                key for key in each["metadata"].get("annotations") or {} if key.startswith("replace-etcd/")
            }
            found[kind, each["metadata"]["name"]] = each["spec"], notes
    for kind in ("pods", "configmaps"):
        names = [each["metadata"]["name"] for each in await product.kube.list(kind, namespace)]
        found[kind] = [name for name in names if "recovery" in name]
    return found
