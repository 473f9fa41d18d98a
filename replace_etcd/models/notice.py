"""Notifications to people. No I/O here: workflow code creates them, and the worker's settings name the receivers."""

from datetime import datetime
from enum import StrEnum

from replace_etcd.models import Message
from replace_etcd.models.result import Outcome, one_line
from replace_etcd.models.target import IfSet

# Outcomes that need no action: the run has succeeded, or a person ended it and nothing is worse than before.
GOOD_ENDS = (Outcome.REPLACED, Outcome.RECOVERED, Outcome.DECLINED, Outcome.CANCELLED, Outcome.PLANNED)


class WaitReason(StrEnum):
    """Why a replacement waits for a person."""

    WAITING_FOR_APPROVAL = "waiting_for_approval"
    HELD = "held"


PLAN_IN_WORDS: dict[WaitReason | Outcome, str] = {
    Outcome.PLANNED: "a replacement is planned, and a person has to start it",
    Outcome.REFUSED: "a replacement would be refused",
}


class Notice(Message):
    """One notification. `event` is the reason why the replacement waits, or its outcome.

    `key` identifies the notice, so that a receiver can recognise a duplicate.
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
    action: IfSet[str] = ""
    """Set only for a recovery: the `action` of its request."""
    dry_run: IfSet[bool] = False
    """Set only for a plan that an alert has made; `event` is then `planned` or `refused`."""
    diagnosis: IfSet[str] = ""
    link: IfSet[str] = ""
    """The run's page, if the worker's settings have the API's address."""
    commands: IfSet[list[str]] = []
    """One command for each possible answer, the command that carries out a plan, or the one that shows the run."""

    @property
    def has_ended_well(self) -> bool:
        """Whether the replacement has ended with an outcome that needs no action."""
        return self.event in GOOD_ENDS and not self.dry_run


def recovery_in_words(action: str) -> str:
    """Name the run of a recovery with this action, so that "of NAMESPACE" can follow."""
    return {"undo": "the undoing of the recovery", "delete_old_data": "the cleanup after the recovery"}.get(
        action, "the recovery"
    )


def sentence(notice: Notice) -> str:
    """Format the notice as one sentence."""
    what = recovery_in_words(notice.action) if notice.action else notice.replica or "the failed replica"
    state = PLAN_IN_WORDS[notice.event] if notice.dry_run else notice.event.value.replace("_", " ")
    event = f"{what} of {notice.user_cluster}: {state}"
    incident = f" ({notice.incident})" if notice.incident else ""
    reason = f": {one_line(notice.reason)}" if notice.reason else ""
    choices = f". Possible answers: {', '.join(notice.choices)}" if notice.choices else ""
    until = f", until {notice.deadline:%Y-%m-%d %H:%M} UTC" if notice.deadline else ""
    return f"{event}{incident}{reason}{choices}{until}"


def paragraphs(notice: Notice) -> str:
    """Format the notice for a chat: the sentence, then the diagnosis, the link and the commands, each on its line."""
    return "\n".join(
        filter(None, [sentence(notice), one_line(notice.diagnosis), notice.link, *notice.commands])
    )
