"""What the probes of the etcd container do to a member that still receives its snapshot; pure."""

from replace_etcd.cluster import Object

WHEN_IN_SYNC = ("/health", "/readyz")
LOCAL = "serializable=true"


def fatal_probe(container: Object) -> str | None:
    """Return the probe that restarts a member that is not in sync yet; None if none does.

    Liveness counts only once the startup probe has succeeded, and that cannot succeed earlier if it asks the same.
    """
    for name in ("startupProbe", "livenessProbe"):
        if needs_sync(container.get(name)):
            return name
    return None


def needs_sync(probe: Object | None) -> bool:
    """Whether a member answers the probe only when it has a leader and has applied what the others have."""
    if probe is None:
        return False
    path = str((probe.get("httpGet") or {}).get("path", ""))
    words = " ".join((probe.get("exec") or {}).get("command") or [])
    return (path.startswith(WHEN_IN_SYNC) and LOCAL not in path) or "endpoint health" in words


def seconds_of(probe: Object) -> int:
    """Return how long a container may be silent after its start, with the defaults of Kubernetes."""
    period, failures = probe.get("periodSeconds", 10), probe.get("failureThreshold", 3)
    return int(probe.get("initialDelaySeconds", 0) + period * failures)


def described(container: Object, name: str) -> str:
    """Describe a probe, for people."""
    probe = container[name]
    http = probe.get("httpGet")
    asks = f"GET :{http['port']}{http.get('path', '/')}" if http else "etcdctl endpoint health"
    return f"{name} ({asks}) ends a member that is not in sync after {seconds_of(probe)} s"
