"""The pod template as the plan of a recovery has seen it, and what that template changes in the pods that exist."""

from replace_etcd.models import Message
from replace_etcd.models.in_words import enumerated

HIDDEN = "(not shown)"


class PendingChange(Message):
    """A difference between pods and their successors that the run has not made."""

    field: str
    before: str = ""
    after: str = ""
    """Each value is empty if it is not set, and `HIDDEN` unless it is known to be no secret."""
    pods: list[str] = []

    def __str__(self) -> str:
        values = [f"{sign} {value}" for sign, value in (("-", self.before), ("+", self.after)) if value]
        change = f"{self.field}: {' '.join(values)}" if values else self.field
        return f"{change} ({enumerated(self.pods)})" if self.pods else change


class PlannedTemplate(Message):
    """The only template that a run may give to a pod."""

    digest: str
    """Of the template without the fields that the run edits."""
    pending: list[PendingChange] = []
    config_maps: dict[str, str] = {}
    """A digest of each ConfigMap with etcd's options, by name."""
