"""Says when a probe of etcd's container fails although the member is sound. No I/O.

Measured on etcd 3.5 to 3.7: a member that has started serves nothing on its client port until it has seen a leader.
Only the metrics port answers before that. During an alarm, `/health` and `etcdctl endpoint health` fail. While a member
that gets writes computes a hash, that member answers no read or write, and so not even `/livez`. Neither does a member
that defragments its database.
"""

import math
import re
from urllib.parse import urlsplit

from replace_etcd.kubernetes.objects import Container, Probe
from replace_etcd.kubernetes.shapes.container_options import etcd_options

LIVENESS, READINESS, STARTUP = "livenessProbe", "readinessProbe", "startupProbe"
BLOCKING = (READINESS, STARTUP)
"""A pod is Ready only when these probes pass."""
CLIENT_PORT = 2379
_ASKS_A_MEMBER = re.compile(r"\betcdctl\b|healthcheck\.sh|/health\b|/readyz\b")
_ASKS_FOR_HEALTH = re.compile(r"endpoint\s+health|healthcheck\.sh|/health\b")
_STOPS_GRPC = re.compile(r"stop.?grpc.?service.?on.?defrag", re.IGNORECASE)
"""The flag, variable or feature gate with which gRPC's health service fails during a defragmentation."""
_PORT = re.compile(r":(\d+)$")
_METRICS_URLS = re.compile(r'"listen-metrics-urls": ?\["(.*?)"\]')


def needs_quorum(container: Container, name: str) -> bool:
    """Whether the probe fails on a member that has started, and has not found a quorum."""
    probe = container.probe(name)
    if probe.is_http or probe.is_grpc:
        url = urlsplit(probe.http_path)
        is_linearizable = url.path == "/readyz" or (
            url.path == "/health" and "serializable=true" not in url.query
        )
        port = _port_of(container, probe.http_port or probe.grpc_port)
        return is_linearizable or port == client_port(container)
    return bool(_ASKS_A_MEMBER.search(_text_of(probe)))


def fails_during_alarm(container: Container, name: str) -> bool:
    """Whether the probe fails while the database is full."""
    text = _text_of(container.probe(name))
    return bool(_ASKS_FOR_HEALTH.search(text)) and "exclude=NOSPACE" not in text


def seconds_until_killed(container: Container) -> float:
    """Return for how long the member may answer no read before its liveness probe can end the container."""
    probe = container.liveness_probe
    reports_by_grpc = probe.is_grpc and _STOPS_GRPC.search(str(container.json))
    if not (probe.is_http or reports_by_grpc or _ASKS_A_MEMBER.search(_text_of(probe))):
        return math.inf
    timeout = probe.timeout_seconds
    return float(timeout + (probe.failure_threshold - 1) * max(timeout, probe.period_seconds))


def seconds_of_failures(container: Container, name: str) -> int:
    """Return for how long a probe that fails without delay, as during an alarm, may fail before the container ends."""
    probe = container.probe(name)
    return (probe.failure_threshold - 1) * probe.period_seconds


def that_wait_for_quorum(container: Container) -> list[str]:
    """Return the names of the probes that keep a started pod from becoming Ready while etcd has no quorum."""
    return [name for name in BLOCKING if needs_quorum(container, name)]


def seconds_until_ready(container: Container) -> float:
    """Return after how many seconds each probe that makes the pod Ready has had its turn."""
    probes = filter(None, map(container.probe, BLOCKING))
    return float(sum(probe.initial_delay_seconds + probe.period_seconds for probe in probes))


def passes_after_start(container: Container, name: str) -> bool:
    """Whether the probe only connects to the client port, which every member that has started allows."""
    return _port_of(container, container.probe(name).tcp_port) == client_port(container)


def asks_client_port(container: Container, probe: Probe) -> bool:
    """Whether the kubelet sends the probe's request to etcd's client port."""
    return _port_of(container, probe.http_port or probe.grpc_port) == client_port(container)


def asks_open_port(container: Container, probe: Probe, log: str) -> bool:
    """Whether the probe may reach a port on which etcd listens. The `log` of etcd's start has the metrics URLs."""
    if probe.runs_command:
        return True
    port = _port_of(container, probe.http_port or probe.grpc_port or probe.tcp_port)
    urls = etcd_options(container).stated("listen-client-urls")
    if port == client_port(container) and (not urls or "$" in urls):
        return True
    # The kubelet connects to the pod's address.
    listeners = " ".join([urls, metrics_urls_in(log)])
    return re.search(rf"//(?!localhost|127\.|\[::1\])[^/]*:{port}\b", listeners) is not None


def metrics_urls_in(log: str) -> str:
    """Return the value of `--listen-metrics-urls` that etcd has logged at its start."""
    return " ".join(_METRICS_URLS.findall(log))


def can_pass(proved: Container, container: Container, name: str) -> bool:
    """Whether the probe only connects, or sends the same request as in the `proved` container, apart from a query."""

    def request_of(probe: Probe) -> list[object]:
        without_query = probe.http_request | {"path": probe.http_path.partition("?")[0]}
        return [without_query, probe.command, probe.grpc_request, probe.tcp_request]

    is_alike = request_of(proved.probe(name)) == request_of(container.probe(name))
    return is_alike or passes_after_start(container, name)


def client_port(container: Container) -> int:
    """Return the first port on which etcd listens for clients."""
    found = _PORT.search((etcd_options(container).stated("listen-client-urls")).split(",")[0])
    return int(found[1]) if found else CLIENT_PORT


def _port_of(container: Container, port: int | str | None) -> int | str | None:
    return next((named.container_port for named in container.ports if named.name == port), port)


def _text_of(probe: Probe) -> str:
    return " ".join([probe.http_path, *probe.command])
