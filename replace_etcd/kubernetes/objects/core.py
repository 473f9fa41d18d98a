"""The kinds of the core API of which we read only a few fields."""

from datetime import datetime

from replace_etcd.kubernetes.objects.resource import Reference, Resource
from replace_etcd.kubernetes.objects.view import flag, mapping, one, text


class ConfigMap(Resource):
    """Texts by key. `binary_data` is in base64."""

    data = mapping("data")
    binary_data = mapping("binaryData")


class Secret(ConfigMap):
    """Read like a ConfigMap, but `data` is in base64."""


class Service(Resource):
    """Usually the headless Service that gives the members their DNS names."""

    selector = mapping("spec.selector")
    publishes_all_pods = flag("spec.publishNotReadyAddresses")


class Event(Resource):
    """An Event. Older components set `last_timestamp`; newer ones set `event_time`, and count repeats in a series."""

    type = text("type")
    reason = text("reason")
    message = text("message")
    subject = one(Reference, "involvedObject")
    last_timestamp = text("lastTimestamp")
    event_time = text("eventTime")
    last_observed_time = text("series.lastObservedTime")

    def is_older_than(self, moment: datetime | None) -> bool:
        """Whether the Event is known to have last occurred before this moment."""
        seen = self.last_observed_time or self.last_timestamp or self.event_time
        return bool(seen and moment and datetime.fromisoformat(seen) < moment)
