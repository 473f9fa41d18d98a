"""The input and result of `RestoreInterruptedReplacement`, and of its steps.

One model of a record serves the search, the result and the audit. So a sweep shows every record, also those that were
left alone, and why.
"""

from datetime import datetime
from enum import StrEnum
from typing import Self

from pydantic import Field, model_validator

from replace_etcd.models import Input, Message, Successor
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Backup, ReplacementTarget
from replace_etcd.models.request import FreeText, Namespace
from replace_etcd.models.result import Outcome, Step
from replace_etcd.models.steps import Fence, StepResult

WORKFLOW_TYPE = "RestoreInterruptedReplacement"
ID_PREFIX = "restore-etcd."  # followed by the user cluster, so that Temporal refuses a second restoration


class RestoreRequest(Input):
    """The input of `RestoreInterruptedReplacement`; empty: check every record, as the Schedule does."""

    user_cluster: Namespace | None = Field(default=None, description="restore only this user cluster")
    take_over: FreeText | None = Field(
        default=None,
        description="why the record of a run that has ended, or cannot be asked about, may be taken over",
    )
    requested_by: FreeText | None = None

    @model_validator(mode="after")
    def _one_at_a_time(self) -> Self:
        if self.take_over is not None and not (self.take_over.strip() and self.user_cluster):
            raise ValueError("take_over is a reason, and names one user_cluster")
        return self


class JanitorAction(StrEnum):
    """What the record and Temporal together say about a replacement."""

    INTERRUPTED = "interrupted"  # its run is closed, and no other continues it
    RUNNING = "running"
    SUCCEEDED = "succeeded"  # a newer run of the same id is under way, and takes the record over itself
    CONCLUDED = "concluded"  # the record has an outcome: the next start continues
    UNKNOWN = "unknown"
    STUCK = "stuck"  # without progress for too long, but its run is not known to be closed
    BY_HAND = "by hand"  # a person has taken it over with kubectl
    UNREADABLE = "unreadable"
    LOST = "lost"  # somebody else took it over during the check


class Restored(Message):
    """One record: what was found, and what was done; `outcome` is set if it was restored."""

    user_cluster: str
    verdict: JanitorAction
    replica: str = ""
    workflow_id: str = ""
    first_run_id: str = ""
    run_id: str = ""
    phase: Phase = Phase.PREFLIGHT
    furthest: Phase = Phase.PREFLIGHT
    updated_at: datetime | None = None
    outcome: Outcome | None = None
    restored: list[str] = []
    left: list[str] = []
    steps: list[Step] = []
    reason: str = ""


class RestoreResult(Message):
    """The result: every record that was checked."""

    records: list[Restored] = []


class Search(Message):
    """The input of the search: one user cluster, or all of them."""

    user_cluster: str | None = None


class RecordsFound(StepResult):
    """The result of the search; `admin_cluster` is the worker's, because a workflow cannot read settings."""

    records: list[Restored] = []
    admin_cluster: str = ""


class TakeOverInput(Message):
    """The input of taking over a record: its new holder, and the run that it is taken from.

    `by_hand` is a person's reason, for a run that Temporal does not know to be closed, and for a record with an
    outcome, which the next start would continue.
    """

    user_cluster: str
    fence: Fence
    from_first_run: str
    by_hand: str | None = None


class TakenOver(StepResult, Successor):
    """The result: what is needed to restore everything."""

    target: ReplacementTarget = Field(alias="pins")
    backup: Backup
    furthest: Phase


class ProtectInput(Message):
    """The input of protecting a replacement without progress; `why` is logged."""

    user_cluster: str
    why: str
