"""Lists the etcd StatefulSets that the worker is permitted to read. Read-only.

The result also identifies the worker's Kubernetes cluster: by its name, address and UID, and by the UIDs of the first
StatefulSets. For one user cluster, the result can include an unfinished replacement or recovery, from its record.
"""

from datetime import timedelta

from activities import Activities
from replace_etcd.kubernetes.cluster_identity import identify
from replace_etcd.models import changed
from replace_etcd.models.discovery import DiscoveryRequest, DiscoveryResult
from replace_etcd.observation.reading import if_permitted
from replace_etcd.preflight.template import describe
from replace_etcd.steps.step import FIRST, step
from replace_etcd.survey.hosted_etcds import find_etcds
from replace_etcd.survey.unfinished import find_unfinished

# Temporal limits a result to 2 MB, so at most this many StatefulSets are listed.
MOST = 500
MOST_TO_COMPARE = 20


class DiscoveryActivities(Activities):
    """The step that finds etcd StatefulSets."""

    @step(
        start_to_close_timeout=timedelta(seconds=30),
        schedule_to_close_timeout=timedelta(minutes=1),
        priority=FIRST,
        only_reads=True,
    )
    async def discover_etcd(self, request: DiscoveryRequest) -> DiscoveryResult:
        """List the etcd StatefulSets, and report where the worker lacks the permission to search."""
        # `describe` recognises an etcd by its manifest, and says why no member of it could be replaced, if so.
        found, not_seen = await find_etcds(self._tools, request.user_cluster, describe)
        if len(found) > MOST:
            not_seen.append(f"{len(found) - MOST} more not listed: name a namespace with --user-cluster")
        cluster = await identify(self._tools.cluster, self._tools.settings.admin_cluster)
        compared = found[:MOST_TO_COMPARE]
        uids = {f"{etcd.namespace}/{etcd.name}": stateful_set.uid for etcd, stateful_set in compared}
        cluster = changed(cluster, stateful_sets=uids)
        unfinished = None
        if request.with_unfinished and request.user_cluster:
            unfinished = await if_permitted(find_unfinished(self._tools, request.user_cluster))
        return DiscoveryResult(
            etcds=[etcd for etcd, _ in found[:MOST]],
            not_seen=not_seen,
            cluster=cluster,
            unfinished=unfinished.to_show if unfinished else None,
        )
