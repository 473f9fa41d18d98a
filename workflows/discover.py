"""`DiscoverEtcd`: the etcd StatefulSets that the worker of this task queue may see; read-only."""

from typing import Any

from temporalio import workflow

from workflows.engine.activities import start
from workflows.engine.input import accept

with workflow.unsafe.imports_passed_through():
    from activities.discovery import DiscoveryActivities
    from replace_etcd.models.discovery import WORKFLOW_TYPE, Discovery, DiscoveryRequest


@workflow.defn(name=WORKFLOW_TYPE)
class DiscoverEtcd:
    """Lists the etcd StatefulSets that the worker can read."""

    @workflow.run
    async def run(self, submitted: Any = None) -> Discovery:
        """Run the workflow; `submitted` is the JSON of a `DiscoveryRequest`, or nothing."""
        request = accept(DiscoveryRequest, submitted or {})
        summary = f"etcd in {request.user_cluster or 'the admin cluster'}"
        seen = await start(DiscoveryActivities.discover_etcd, request, summary)
        return Discovery(
            etcds=seen.etcds, not_seen=seen.not_seen, cluster=seen.cluster, made_at=seen.finished_at
        )
