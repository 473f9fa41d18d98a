"""Preflight: warns about survivors whose container started recently, which etcd itself does not report.

A survivor that was wiped and has rejoined with its old ID looks healthy, with an equal `hashkv`. Writes that only this
survivor and the failed member had acknowledged may now exist only in the failed member's data, which the replacement
deletes.
"""

from datetime import UTC, datetime, timedelta

from replace_etcd.cluster import Object
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.state import PreflightState

RECENTLY = timedelta(minutes=15)
NAME = "survivors' last start"


def check_starts(state: PreflightState) -> None:
    """Warn about each survivor that started recently, with the command that shows whether it was only restarted."""
    container, now = state.container, datetime.now(UTC)
    starts = {
        survivor.pod: _start_and_restarts(state.pods[survivor.pod], container) for survivor in state.survivors
    }
    recent = [pod for pod, (at, _) in starts.items() if at is None or now - at < RECENTLY]
    listed = [_describe(pod, *starts[pod], now) for pod in recent or starts]
    if not recent:
        state.findings.ok(NAME, "; ".join(listed))
        return
    way_out = WayOut(
        sentence="find out why",
        commands=[_logs_command(state.namespace, pod, container, restarts=starts[pod][1]) for pod in recent],
        afterwards=(
            '`"member-initialized":false` in the log means that the survivor started without data:'
            f" unless the cluster is new, {state.replica} may have the only copy of acknowledged writes, so copy its"
            " volume first"
        ),
    )
    state.findings.warn(NAME, "; ".join(listed), way_out)


def _logs_command(namespace: str, pod: str, container: str, *, restarts: int) -> str:
    """Return the kubectl command for a container's previous log, or for its current log if it was never restarted."""
    previous = ["--previous"] if restarts else []
    return kubectl_commands.kubectl(namespace, "logs", pod, "-c", container, *previous)


def _start_and_restarts(pod: Object, container: str) -> tuple[datetime | None, int]:
    """Return the start time of the running container (None if the pod does not report it), and its restart count."""
    statuses: list[Object] = pod.get("status", {}).get("containerStatuses") or []
    status: Object = next((status for status in statuses if status["name"] == container), {})
    at = status.get("state", {}).get("running", {}).get("startedAt")
    return datetime.fromisoformat(at) if at else None, status.get("restartCount", 0)


def _describe(pod: str, at: datetime | None, restarts: int, now: datetime) -> str:
    if at is None:
        return f"{pod} reports no start time"
    return f"{pod} started {(now - at).total_seconds() / 60:.0f} min ago, restart count {restarts}"
