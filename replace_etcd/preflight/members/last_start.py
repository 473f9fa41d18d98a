"""The hint that remains where the failed member's history cannot be compared with the survivors' history. No I/O.

A survivor that was wiped and has rejoined with its old ID looks healthy, with an equal `hashkv`. Writes that only this
survivor and the failed member had acknowledged may then be missing from the cluster.
"""

from collections.abc import Collection
from datetime import UTC, datetime, timedelta

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.kubectl_commands import kubectl
from replace_etcd.models.commands import Command
from replace_etcd.models.plan import Check
from replace_etcd.models.way_out import WayOut

RECENTLY = timedelta(minutes=15)
LAST_START = "survivors' last start"


def last_start(survivors: Collection[Object], container: str, replica: str) -> Check:
    """Warn of each survivor's pod that started recently, with the command that shows whether it was only restarted."""
    now = datetime.now(UTC)
    recent = [pod for pod in survivors if (at := _start(pod, container)) is None or now - at < RECENTLY]
    evidence = [_describe(pod, container, now) for pod in recent or survivors]
    if not recent:
        return Check.ok(LAST_START, evidence)
    way_out = WayOut.of(
        f"the data of {replica} cannot be compared with theirs, so find out why they started",
        *[_logs_command(pod, container) for pod in recent],
        afterwards='`"member-initialized":false` shows a start without data: unless etcd is new, the survivors may lack'
        f" writes that {replica} has acknowledged",
    )
    return Check.warn(LAST_START, evidence, way_out)


def _logs_command(pod: Object, container: str) -> Command:
    """Return the kubectl command for a container's previous log, or for its current log if it was never restarted."""
    previous = ["--previous"] if _restarts(pod, container) else []
    return kubectl(pod["metadata"]["namespace"], "logs", pod["metadata"]["name"], "-c", container, *previous)


def _describe(pod: Object, container: str, now: datetime) -> str:
    name = pod["metadata"]["name"]
    at = _start(pod, container)
    if at is None:
        return f"{name} reports no start time"
    minutes = (now - at).total_seconds() / 60
    return f"{name} started {minutes:.0f} min ago, restart count {_restarts(pod, container)}"


def _start(pod: Object, container: str) -> datetime | None:
    at = _status(pod, container).get("state", {}).get("running", {}).get("startedAt")
    return datetime.fromisoformat(at) if at else None


def _restarts(pod: Object, container: str) -> int:
    return int(_status(pod, container).get("restartCount", 0))


def _status(pod: Object, container: str) -> Object:
    statuses: list[Object] = pod.get("status", {}).get("containerStatuses") or []
    return next((status for status in statuses if status["name"] == container), {})
