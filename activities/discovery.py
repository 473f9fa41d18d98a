"""The etcd StatefulSets that the worker's identity may see. Read-only."""

from replace_etcd.models.discovery import DiscoveryRequest, DiscoveryResult
from replace_etcd.step import FIRST, step
from replace_etcd.survey.hosted_etcds import find_etcds
from replace_etcd.toolbox import Toolbox

MOST = 500  # Temporal takes results of at most 2 MB


class DiscoveryActivities:
    """The step that looks for etcd."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools

    @step(attempt=30, total=60, priority=FIRST)
    async def discover_etcd(self, request: DiscoveryRequest) -> DiscoveryResult:
        """List them, as far as the rights go."""
        found, not_seen = await find_etcds(self._tools, request.user_cluster)
        if len(found) > MOST:
            not_seen.append(f"{len(found) - MOST} more are not listed: name a namespace with --user-cluster")
        return DiscoveryResult(etcds=[etcd for etcd, _ in found[:MOST]], not_seen=not_seen)
