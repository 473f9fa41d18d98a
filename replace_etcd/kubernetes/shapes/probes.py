"""Says when a probe of etcd's container fails although the member is sound. No I/O.

Measured on etcd 3.5 to 3.7: a member that has started serves nothing on its client port until it has seen a leader.
Only the metrics port answers before that. During an alarm, `/health` and `etcdctl endpoint health` fail. While a member
that gets writes computes a hash, that member answers no read or write, and so not even `/livez`. Neither does a member
that defragments its database.
"""

import math
import re
from urllib.parse import urlsplit

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.shapes.pod_template import option

LIVENESS, READINESS, STARTUP = "livenessProbe", "readinessProbe", "startupProbe"
BLOCKING = (READINESS, STARTUP)
"""A pod is Ready only when these probes pass."""
CLIENT_PORT = 2379
_ASKS_A_MEMBER = re.compile(r"\betcdctl\b|healthcheck\.sh|/health\b|/readyz\b")
_ASKS_FOR_HEALTH = re.compile(r"endpoint\s+health|healthcheck\.sh|/health\b")
_STOPS_GRPC = re.compile(r"stop.?grpc.?service.?on.?defrag", re.IGNORECASE)
"""The flag, variable or feature gate with which gRPC's health service fails during a defragmentation."""
_PORT = re.compile(r":(\d+)$")


def needs_quorum(container: Object, name: str) -> bool:
    """Whether the probe fails on a member that has started, and has not found a quorum."""
    probe = container.get(name) or {}
    if request := probe.get("httpGet") or probe.get("grpc"):
        url = urlsplit(request.get("path", ""))
        is_linearizable = url.path == "/readyz" or (
            url.path == "/health" and "serializable=true" not in url.query
        )
        return is_linearizable or _port_of(container, request) == client_port(container)
    return bool(_ASKS_A_MEMBER.search(_text_of(probe)))


def fails_during_alarm(container: Object, name: str) -> bool:
    """Whether the probe fails while the database is full."""
    text = _text_of(container.get(name) or {})
    return bool(_ASKS_FOR_HEALTH.search(text)) and "exclude=NOSPACE" not in text


def seconds_until_killed(container: Object) -> float:
    """Return for how long the member may answer no read before its liveness probe can end the container."""
    probe = container.get(LIVENESS) or {}
    reports_by_grpc = probe.get("grpc") and _STOPS_GRPC.search(str(container))
    if not (probe.get("httpGet") or reports_by_grpc or _ASKS_A_MEMBER.search(_text_of(probe))):
        return math.inf
    timeout = probe.get("timeoutSeconds", 1)
    return float(
        timeout + (probe.get("failureThreshold", 3) - 1) * max(timeout, probe.get("periodSeconds", 10))
    )


def seconds_of_failures(container: Object, name: str) -> int:
    """Return for how long a probe may fail at once, as during an alarm, before it ends the container."""
    probe = container[name]
    return int((probe.get("failureThreshold", 3) - 1) * probe.get("periodSeconds", 10))


def that_wait_for_quorum(container: Object) -> list[str]:
    """Return the probes because of which a pod that has started is not Ready without a quorum."""
    return [name for name in BLOCKING if needs_quorum(container, name)]


def seconds_until_ready(container: Object) -> float:
    """Return after how many seconds each probe that makes the pod Ready has had its turn."""
    probes = [container[name] for name in BLOCKING if container.get(name)]
    return float(sum(each.get("initialDelaySeconds", 0) + each.get("periodSeconds", 10) for each in probes))


def ignoring_alarm(container: Object, name: str) -> Object:
    """Return the strategic merge patch after which the probe passes while the database is full."""
    if request := container[name].get("httpGet"):
        separator = "&" if "?" in request["path"] else "?"
        return {"httpGet": {"path": f"{request['path']}{separator}exclude=NOSPACE"}}
    return {"exec": None, "tcpSocket": {"port": client_port(container)}}


def passes_after_start(container: Object, name: str) -> bool:
    """Whether the probe only connects to the client port, which every member that has started allows."""
    connection = (container.get(name) or {}).get("tcpSocket") or {}
    return bool(connection) and _port_of(container, connection) == client_port(container)


def can_pass(proved: Object, container: Object, name: str) -> bool:
    """Whether a probe asks what that of the `proved` container asks, apart from a query, or only connects."""

    def request_of(probe: Object) -> list[object]:
        http = probe.get("httpGet") or {}
        without_query = http | {"path": http.get("path", "").partition("?")[0]}
        return [without_query, probe.get("exec"), probe.get("grpc"), probe.get("tcpSocket")]

    is_alike = request_of(proved.get(name) or {}) == request_of(container[name])
    return is_alike or passes_after_start(container, name)


def client_port(container: Object) -> int:
    """Return the first port on which etcd listens for clients."""
    found = _PORT.search((option(container, "listen-client-urls") or "").split(",")[0])
    return int(found[1]) if found else CLIENT_PORT


def _port_of(container: Object, request: Object) -> object:
    named = {each.get("name"): each["containerPort"] for each in container.get("ports") or []}
    return named.get(request["port"], request["port"])


def _text_of(probe: Object) -> str:
    words = (probe.get("exec") or {}).get("command") or []
    return " ".join([(probe.get("httpGet") or {}).get("path", ""), *words])
