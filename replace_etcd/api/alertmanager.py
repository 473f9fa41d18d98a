"""Alerts from Prometheus's Alertmanager (webhook_config, payload version 4).

Alertmanager drops a notification that gets a 4xx response, and sends it again after a 5xx. So a group may have any
number of alerts, and what is not handled in time is answered with 503.
"""

from __future__ import annotations

import hashlib
import json
import time
from collections.abc import Hashable
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Literal

from fastapi.exceptions import RequestValidationError
from pydantic import Field, ValidationError

from replace_etcd.api import alerts
from replace_etcd.api.alert_repetitions import MOST_USER_CLUSTERS, repetitions_in
from replace_etcd.api.alert_subject import LabelNames, NotAboutEtcd, Subject, subject_of_labels
from replace_etcd.api.alerts import Acted, Alert
from replace_etcd.api.authentication import Caller
from replace_etcd.api.problems import Problem, unavailable
from replace_etcd.api.services import Services
from replace_etcd.models import Message
from replace_etcd.runtime.gather import gather

SOURCE = "alertmanager"
USER_CLUSTERS_AT_ONCE = 2  # more would wait for the audit database, which takes one change at a time
PART_OF_THE_TIME = 0.9  # of the time limit of a request: then the rest is left to the next notification


class FiredAlert(Message):
    """One alert of a group."""

    status: Literal["firing", "resolved"]
    labels: dict[str, str]
    annotations: dict[str, str] = {}
    starts_at: str = Field(alias="startsAt", max_length=64)
    ends_at: str = Field(default="", alias="endsAt", max_length=64)
    fingerprint: str = Field(default="", max_length=64)

    @property
    def identity(self) -> str:
        """The same in each reminder, and from each Alertmanager of a cluster."""
        return f"{self.fingerprint or self._digest()}@{self.starts_at}"

    def _digest(self) -> str:
        return hashlib.sha256(json.dumps(self.labels, sort_keys=True).encode()).hexdigest()[:16]


class AlertGroup(Message):
    """A notification: the alerts of one group."""

    version: Literal["4"]
    alerts: list[FiredAlert]
    truncated_alerts: int = Field(default=0, alias="truncatedAlerts")


class AlertsActed(Message):
    """The result for each alert, in the order of the request."""

    alerts: list[Acted]


def read(body: bytes) -> AlertGroup:
    """Only the fields above are read: a group may have many thousand alerts."""
    try:
        return AlertGroup.model_validate_json(body)
    except ValidationError as error:
        problems = [each | {"loc": ("body", *each["loc"])} for each in error.errors(include_url=False)]
        raise RequestValidationError(problems) from None


@dataclass
class Incident:
    """The alerts of one user cluster in a group, by their number in it; `services` are those for its admin cluster."""

    services: Services
    firing: dict[int, Alert] = field(default_factory=dict)
    resolved: dict[int, Alert] = field(default_factory=dict)

    @property
    def identity(self) -> Hashable:
        """The same for the same alerts, wherever they stand in the group."""
        both = (self.firing.values(), self.resolved.values())
        return self.services.admin_cluster, *(
            tuple((alert.user_cluster, alert.identity) for alert in some) for some in both
        )


async def receive(services: Services, caller: Caller, group: AlertGroup) -> AlertsActed:
    """Handle the alerts of each user cluster together, and several user clusters at a time.

    503 if the time is over before all are handled: the next notification goes on from there.
    """
    until = time.monotonic() + PART_OF_THE_TIME * services.settings.request_seconds
    acted, incidents = _sort(services, group)
    if len(incidents) > MOST_USER_CLUSTERS:
        raise _too_many(len(incidents))
    left, handled = list(incidents), dict[Hashable, list[Acted]]()

    async def handle_some() -> None:
        while left and time.monotonic() < until:
            identity = left.pop()
            is_over = not incidents[identity].firing and not group.truncated_alerts
            handled[identity] = await _handle_once(caller, incidents[identity], is_over=is_over)

    await gather(*(handle_some() for _ in range(USER_CLUSTERS_AT_ONCE)))
    if left:
        done = f"{len(handled)} of {len(incidents)} user clusters"
        raise unavailable(f"only {done} were handled in time; send the same alerts again for the others")
    for identity, incident in incidents.items():
        acted |= zip([*incident.firing, *incident.resolved], handled[identity], strict=True)
    return AlertsActed(alerts=[acted[number] for number in range(len(group.alerts))])


def _too_many(user_clusters: int) -> Problem:
    """Sent again, it would have no end; Alertmanager drops it and logs this text."""
    return Problem(
        HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
        "too-large",
        f"these alerts are about {user_clusters} user clusters, and one notification may have {MOST_USER_CLUSTERS}:"
        " let Alertmanager group by namespace (group_by: [namespace])",
    )


def _sort(services: Services, group: AlertGroup) -> tuple[dict[int, Acted], dict[Hashable, Incident]]:
    """The results for alerts that are not about a user cluster's etcd, and the incidents of the others."""
    settings = services.settings
    names = LabelNames(settings.alert_user_cluster_label, settings.alert_replica_label, services.stateful_set)
    acted: dict[int, Acted] = {}
    incidents: dict[tuple[str, str], Incident] = {}
    for number, fired in enumerate(group.alerts):
        try:
            subject = subject_of_labels(fired.labels, names)
            of = alerts.services_of(services, fired.labels.get(settings.alert_admin_cluster_label))
        except NotAboutEtcd as why:
            acted[number] = alerts.ignored(services, SOURCE, fired.identity, str(why))
            continue
        incident = incidents.setdefault((of.admin_cluster, subject.user_cluster), Incident(of))
        same = incident.firing if fired.status == "firing" else incident.resolved
        same[number] = _alert(fired, subject, of.admin_cluster)
    return acted, {incident.identity: incident for incident in incidents.values()}


def _alert(fired: FiredAlert, subject: Subject, admin_cluster: str) -> Alert:
    name = fired.labels.get("alertname", "alert")
    return Alert(
        source=SOURCE,
        identity=fired.identity,
        user_cluster=subject.user_cluster,
        replica=subject.replica,
        stateful_set=subject.stateful_set,
        admin_cluster=admin_cluster,
        incident=f"{name} {fired.identity}",
        reason=fired.annotations.get("summary") or fired.annotations.get("description") or name,
        evidence={"labels": fired.labels, "starts_at": fired.starts_at, "ends_at": fired.ends_at},
    )


async def _handle_once(caller: Caller, incident: Incident, *, is_over: bool) -> list[Acted]:
    """Alerts that this process has handled before get the same answer."""
    services = incident.services
    repetitions = repetitions_in(services.audit)
    results = repetitions.results(incident.identity)
    if results is None:
        results = await _handle(services, caller, incident, is_over=is_over)
        repetitions.keep(incident.identity, results)
    else:
        for each in results:
            services.metrics.alerts.labels(SOURCE, each.result).inc()
    return results


async def _handle(services: Services, caller: Caller, incident: Incident, *, is_over: bool) -> list[Acted]:
    """The results for those that fire, then for those that do not any more."""
    acted: list[Acted] = []
    if firing := list(incident.firing.values()):
        acted += await alerts.handle_firing(services, caller, firing)
    if resolved := list(incident.resolved.values()):
        acted += await alerts.handle_resolved(services, caller, resolved, is_over=is_over)
    return acted
