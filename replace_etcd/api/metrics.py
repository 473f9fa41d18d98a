"""Metrics for Prometheus.

Labels are routes, statuses and results. A name, an id or a path from a request is never a label, because the number of
series would be unbounded.
"""

from functools import partial

from prometheus_client import CollectorRegistry, Counter, Histogram, generate_latest
from prometheus_client.exposition import CONTENT_TYPE_LATEST
from starlette.responses import Response

METHODS = frozenset({"GET", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS"})


class Metrics:
    """The metrics of one API process."""

    def __init__(self) -> None:
        self.registry = CollectorRegistry()
        counter = partial(Counter, registry=self.registry)
        self._requests = counter(
            "replace_etcd_api_requests", "Requests by route and status.", ["method", "route", "status"]
        )
        self._seconds = Histogram(
            "replace_etcd_api_request_seconds", "Duration of requests.", ["route"], registry=self.registry
        )
        self.starts = counter(
            "replace_etcd_api_starts", "Starts by result: started, repeated, refused.", ["result"]
        )
        self.alerts = counter("replace_etcd_api_alerts", "Alerts by source and result.", ["source", "result"])
        meaning = "Requests rejected before their route: too many, unauthenticated, too large, ..."
        self.turned_away = counter("replace_etcd_api_turned_away", meaning, ["why"])

    def count_request(self, method: str, route: str, status: int, seconds: float) -> None:
        """Count one request; unknown methods share the label `other`."""
        known = method if method in METHODS else "other"
        self._requests.labels(known, route, str(status)).inc()
        self._seconds.labels(route).observe(seconds)

    def response(self) -> Response:
        """All metrics in Prometheus's text format."""
        return Response(generate_latest(self.registry), headers={"Content-Type": CONTENT_TYPE_LATEST})
