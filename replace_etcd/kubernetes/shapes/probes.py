"""Finds probes that would restart a new member while it is still receiving its snapshot; no I/O."""

from replace_etcd.cluster import Object

WHEN_IN_SYNC = ("/health", "/readyz")
LOCAL = "serializable=true"


def fatal_probe(container: Object) -> str | None:
    """Return the name of the probe that would restart a member that has not caught up yet; None if there is none.

    The startup probe is checked first, because the liveness probe runs only after the startup probe has succeeded.
    """
    for name in ("startupProbe", "livenessProbe"):
        if needs_sync(container.get(name)):
            return name
    return None


def needs_sync(probe: Object | None) -> bool:
    """Whether the probe succeeds only once the member has a leader and has caught up with the other members."""
    if probe is None:
        return False
    path = str((probe.get("httpGet") or {}).get("path", ""))
    words = " ".join((probe.get("exec") or {}).get("command") or [])
    return (path.startswith(WHEN_IN_SYNC) and LOCAL not in path) or "endpoint health" in words


def probe_deadline_seconds(probe: Object) -> int:
    """Return for how many seconds after its start a container may fail the probe, using Kubernetes' defaults."""
    period, failures = probe.get("periodSeconds", 10), probe.get("failureThreshold", 3)
    return int(probe.get("initialDelaySeconds", 0) + period * failures)


def describe_probe(container: Object, name: str) -> str:
    """Describe a probe and its time limit, for a message."""
    probe = container[name]
    http = probe.get("httpGet")
    asks = f"GET :{http['port']}{http.get('path', '/')}" if http else "etcdctl endpoint health"
    return f"{name} ({asks}) restarts a member that is not in sync after {probe_deadline_seconds(probe)} s"
