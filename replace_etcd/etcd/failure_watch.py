"""How long a member is watched to fail before its pod is evicted."""

from datetime import datetime
from typing import TypeGuard

from replace_etcd.cluster import Object
from replace_etcd.models.plan import ReplacementTarget

SEEN_SECONDS = 30.0
SHARE_BY_PREFLIGHT = 0.5
WHOLE_SECOND = 1.0
"""Kubernetes writes times without the fraction, so what lasted is up to a second shorter than their difference."""


def seen_just_now(
    seen: datetime | None, now: datetime, attempt: int, *, within: float = SEEN_SECONDS
) -> TypeGuard[datetime]:
    """Whether the step before has watched the member fail so lately that one more probe renews the verdict.

    Not for a retry, nor after a pause (no worker, a busy one): then it is watched anew, for the whole time.
    """
    return seen is not None and attempt == 1 and abs((now - seen).total_seconds()) < within


def still_to_watch(whole: float, since: datetime | None, now: datetime, attempt: int) -> float:
    """How many seconds a member is still to be seen to fail, of `whole`: the preflight's probe may be the first.

    That one counts only where it is fresh, so that several more fall into what is left: not after an approval, a
    wait for the node, or a slow start of the utility Pod, and not for a retry. Both times are of Temporal's clock.
    """
    seen = (now - since).total_seconds() if since is not None and attempt == 1 else 0.0
    return whole - seen if 0 < seen <= SHARE_BY_PREFLIGHT * whole else whole


def recorded_seconds(pod: Object | None, target: ReplacementTarget, now: datetime | None) -> float:
    """How long Kubernetes has seen the member fail: so much of the watch is over before it begins.

    The pod is not Ready since then, and its container does not run. Where it runs, etcd may hang, or be about to serve:
    only the member itself tells. `now` is the API server's time.
    """
    if pod is None or now is None or pod["metadata"]["uid"] != target.pod_uid:
        return 0.0
    status = pod.get("status") or {}
    states = [
        each.get("state") or {}
        for each in status.get("containerStatuses") or []
        if each["name"] == target.container
    ]
    since = [
        datetime.fromisoformat(each["lastTransitionTime"])
        for each in status.get("conditions") or []
        if each["type"] == "Ready" and each["status"] == "False" and each.get("lastTransitionTime")
    ]
    if not since or not states or any("running" in state or not state for state in states):
        return 0.0
    return max(0.0, (now - since[0]).total_seconds() - WHOLE_SECOND)
