"""The details of an activity's heartbeat: a text, and the value from which it was rendered. No I/O."""

from collections.abc import Sequence
from typing import Any

from replace_etcd.models import Message
from replace_etcd.models.failure import Failure
from replace_etcd.models.transfer import TransferProgress


class Heartbeat(Message):
    """What a step has last reported."""

    text: str = ""
    failure: Failure | None = None
    transfer: TransferProgress | None = None


def details_of(report: Failure | TransferProgress | str) -> list[object]:
    """Return the details of a heartbeat. The text comes first, for people who read them in Temporal's Web UI."""
    if isinstance(report, TransferProgress):
        return [str(report), {"transfer": report.model_dump(mode="json")}]
    if isinstance(report, Failure) and report.has_commands:
        return [str(report), {"failure": report.model_dump(mode="json")}]
    return [str(report)]


def heartbeat_in(details: Sequence[Any]) -> Heartbeat:
    """Read the decoded details of a heartbeat. The value of a checkpoint is only for the step's next attempt."""
    match details:
        case [str(text), dict(value)]:
            return Heartbeat(text=text, **value)
        case [str(text), *_]:
            return Heartbeat(text=text)
    return Heartbeat()
