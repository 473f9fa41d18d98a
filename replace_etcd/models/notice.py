"""Notifications. Pure, because workflows write them; the worker's settings say where they go."""

from datetime import datetime
from enum import StrEnum

from replace_etcd.models import Message
from replace_etcd.models.result import Outcome, one_line

# The replacement is done, or somebody decided to end it and nothing is worse than before: nobody has to be woken.
GOOD_ENDS = (Outcome.REPLACED, Outcome.DECLINED, Outcome.CANCELLED, Outcome.PLANNED)


class WaitReason(StrEnum):
    """What a replacement may ask people for."""

    WAITING_FOR_APPROVAL = "waiting_for_approval"
    HELD = "held"


class Notice(Message):
    """One notification: `event` is what the replacement waits for, or its outcome.

    The `key` identifies the notice, so that a receiver recognises a repeat.
    """

    key: str
    event: WaitReason | Outcome
    at: datetime
    workflow_id: str
    run_id: str
    user_cluster: str
    replica: str | None = None
    incident: str | None = None
    requested_by: str | None = None
    reason: str = ""
    choices: list[str] = []
    deadline: datetime | None = None

    @property
    def has_ended_well(self) -> bool:
        """Whether nobody has to do anything."""
        return self.event in GOOD_ENDS


def sentence(notice: Notice) -> str:
    """Write the notice as one sentence."""
    what = f"{notice.replica or 'the failed replica'} of {notice.user_cluster}"
    event = f"{what}: {notice.event.value.replace('_', ' ')}"
    incident = f" ({notice.incident})" if notice.incident else ""
    reason = f": {one_line(notice.reason)}" if notice.reason else ""
    choices = f". Possible answers: {', '.join(notice.choices)}" if notice.choices else ""
    until = f", until {notice.deadline:%Y-%m-%d %H:%M} UTC" if notice.deadline else ""
    return f"{event}{incident}{reason}{choices}{until}"
