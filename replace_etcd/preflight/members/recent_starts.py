"""Preflight: survivors whose container started a short while ago, which etcd itself does not report.

A survivor that was wiped and has rejoined with its old id looks healthy, with an equal `hashkv`. Writes that only it
and the failed member had acknowledged may now be only in the failed member's data, which the replacement deletes.
"""

from datetime import UTC, datetime, timedelta

from replace_etcd.cluster import Object
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.state import PreflightState

RECENTLY = timedelta(minutes=15)
NAME = "survivors' last start"


def check_starts(state: PreflightState) -> None:
    """Warn of each recent start, and say how to find its reason: it may have been a plain restart."""
    container, now = state.container, datetime.now(UTC)
    starts = {survivor.pod: _start(state.pods[survivor.pod], container) for survivor in state.survivors}
    recent = [pod for pod, (at, _) in starts.items() if at is None or now - at < RECENTLY]
    listed = [_describe(pod, *starts[pod], now) for pod in recent or starts]
    if not recent:
        state.findings.ok(NAME, "; ".join(listed))
        return
    way_out = WayOut(
        sentence="find out why",
        commands=[_logs(state.namespace, pod, container, restarts=starts[pod][1]) for pod in recent],
        afterwards=(
            '`"member-initialized":false` there means that it began without data: unless the cluster is new,'
            f" {state.replica} may have the only copy of acknowledged writes: copy its volume first"
        ),
    )
    state.findings.warn(NAME, "; ".join(listed), way_out)


def _logs(namespace: str, pod: str, container: str, *, restarts: int) -> str:
    """The command for the log before the start; a container that was never restarted has only the present one."""
    previous = ["--previous"] if restarts else []
    return kubectl_commands.kubectl(namespace, "logs", pod, "-c", container, *previous)


def _start(pod: Object, container: str) -> tuple[datetime | None, int]:
    """Return when the running container started (None if the pod does not say), and its restarts."""
    statuses: list[Object] = pod.get("status", {}).get("containerStatuses") or []
    status: Object = next((status for status in statuses if status["name"] == container), {})
    at = status.get("state", {}).get("running", {}).get("startedAt")
    return datetime.fromisoformat(at) if at else None, status.get("restartCount", 0)


def _describe(pod: str, at: datetime | None, restarts: int, now: datetime) -> str:
    if at is None:
        return f"{pod} does not say when it started"
    return f"{pod} started {(now - at).total_seconds() / 60:.0f} min ago, restart {restarts}"
