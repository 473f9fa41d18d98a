"""Computes how long a failed member must still be probed before its pod is evicted."""

import time
from datetime import datetime, timedelta

from temporalio import activity

from replace_etcd.kubernetes.cluster import POD
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.models.steps import WatchInput
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.runs.toolbox import Toolbox

SHARE_BY_PREFLIGHT = 0.5
WHOLE_SECOND = 1.0
"""Kubernetes truncates timestamps to seconds, so a computed duration may be up to a second too long."""


def still_to_watch(whole: float, since: datetime | None, now: datetime, attempt: int) -> float:
    """Return how many of the `whole` seconds remain, if the watch counts from the preflight's probe at `since`.

    The preflight's probe counts only if it is recent enough for several more probes to fit in the remainder. So it does
    not count after an approval, a wait for the node or a slow start of the utility Pod, or on a retry. `since` and
    `now` are both from Temporal's clock.
    """
    seen = (now - since).total_seconds() if since is not None and attempt == 1 else 0.0
    return whole - seen if 0 < seen <= SHARE_BY_PREFLIGHT * whole else whole


def recorded_seconds(pod: Pod | None, target: ReplacementTarget, now: datetime | None) -> float:
    """Return for how many seconds Kubernetes has seen the member fail. The watch is shortened by that time.

    The time counts since the pod stopped being Ready, and only if the etcd container is not running. In a running
    container etcd may hang or be about to serve, and only a probe can distinguish the two. `now` is the API server's
    time.
    """
    if pod is None or now is None or pod.uid != target.pod_uid:
        return 0.0
    container, ready = pod.container(target.container), pod.condition("Ready")
    since = ready.changed_at if ready.status == "False" else None
    if since is None or not container.state or container.is_running:
        return 0.0
    return max(0.0, (now - since).total_seconds() - WHOLE_SECOND)


async def seconds_to_watch(tools: Toolbox, input: WatchInput, *, began: float) -> float:
    """Return how long the member must still be probed, crediting the failure that the preflight or Kubernetes saw."""
    target, whole = input.target, tools.settings.failure_probe_seconds
    pod = await tools.cluster.get(POD, target.replica, target.user_cluster)
    recorded, info = recorded_seconds(pod, target, tools.cluster.now()), activity.info()
    now = info.started_time + timedelta(seconds=time.monotonic() - began)
    return min(still_to_watch(whole, input.silent_since, now, info.attempt), max(0.0, whole - recorded))
