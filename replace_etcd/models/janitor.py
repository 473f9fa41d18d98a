"""The inputs and results of the janitor workflow `RestoreInterruptedReplacement` and of its steps.

`Restored` describes a record in the search, in the result and in the audit. So a sweep lists every record, including
the records that it did not touch, with the reason.
"""

from datetime import datetime
from enum import StrEnum
from typing import Self

from pydantic import Field, model_validator

from replace_etcd.models import Input, Message, Successor, changed
from replace_etcd.models.ending import Statement, as_failure, reason_from
from replace_etcd.models.failure import Failure, WithLeftovers
from replace_etcd.models.internal import Internal
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Backup
from replace_etcd.models.reason import WithReasons, Worded
from replace_etcd.models.recovery import Action, RecoveryTarget
from replace_etcd.models.request import FreeText, Namespace
from replace_etcd.models.result import Outcome, Step
from replace_etcd.models.steps import Fence, StepResult
from replace_etcd.models.target import IfSet, ReplacementTarget

WORKFLOW_TYPE = "RestoreInterruptedReplacement"
ID_PREFIX = "restore-etcd."  # followed by the user cluster, so that Temporal refuses a second restoration


class RestoreRequest(Input):
    """The input of `RestoreInterruptedReplacement`. An empty request checks every record, as the Schedule does."""

    user_cluster: Namespace | None = Field(default=None, description="restore only this namespace")
    take_over: FreeText | None = Field(
        default=None,
        description="why the record of a run that has ended, or cannot be asked about, may be taken over",
    )
    requested_by: FreeText | None = None

    @model_validator(mode="after")
    def _one_at_a_time(self) -> Self:
        if self.take_over is not None and not (self.take_over.strip() and self.user_cluster):
            raise ValueError("take_over must be a non-empty reason, and requires user_cluster")
        return self


class JanitorAction(StrEnum):
    """The janitor's verdict on a replacement, from its record and from the state of its run in Temporal."""

    INTERRUPTED = "interrupted"  # the run is closed, and no other run continues it
    RUNNING = "running"
    SUCCEEDED = "succeeded"  # a newer run with the same workflow id is open, and will take over the record
    CONCLUDED = "concluded"  # the record has an outcome; the next start resumes the replacement
    UNKNOWN = "unknown"  # Temporal does not report the state of the run
    STUCK = "stuck"  # no progress for too long, but the run is not known to be closed
    BY_HAND = "by hand"  # a person has taken over the record with kubectl
    UNREADABLE = "unreadable"  # the ConfigMap is not a valid record
    LOST = "lost"  # somebody else took over the record during the check


class Restored(WithReasons, WithLeftovers):
    """What the janitor found in one record, and what it did. `outcome` is set if it restored the replacement."""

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
    """The changes that the janitor has undone."""
    steps: list[Step] = []
    reason: Worded = ""
    failure: Internal[Failure | None] = Field(default=None, alias="internal:failure")
    """The statements and the remedies of `reason`; None if the reason is only quoted from the record."""
    action: IfSet[Action | None] = None
    """Set only for the record of a recovery, whose `replica` is the name of the StatefulSet."""

    def because(self, *statements: Statement) -> Self:
        """Return the record with these statements as its reason."""
        return changed(self, reason=reason_from(*statements), failure=as_failure(*statements))


class RestoreResult(Message):
    """The result: every record that was checked."""

    records: list[Restored] = []
    let_go: IfSet[str] = ""
    """If the etcd is being deleted: what is deleted, and which pods were released."""


class Search(Message):
    """The input of the janitor's search for records: one user cluster, or None for all."""

    user_cluster: str | None = None


class RecordsFound(StepResult):
    """The records that the search found, and the worker's `admin_cluster` setting, which a workflow cannot read."""

    records: list[Restored] = []
    admin_cluster: str = ""
    is_deleted: IfSet[bool] = False
    """Whether an etcd of the namespace is being deleted while a run keeps its pods stopped or has a record."""


class TakeOverInput(Message):
    """The input of a takeover: `fence` names the record's new holder, and `from_first_run` its current holder.

    `by_hand` is a person's reason for the takeover. It is required if Temporal cannot confirm that the run is closed,
    and if the record has an outcome, since the next start would resume such a replacement.
    """

    user_cluster: str
    fence: Fence
    from_first_run: str
    by_hand: str | None = None


class TakenOver(StepResult, Successor):
    """The result of a takeover: the contents of the record that are needed to undo the run's changes."""

    target: ReplacementTarget = Field(alias="pins")
    backup: Backup
    furthest: Phase


class RecoveryTakenOver(StepResult):
    """The result of taking over a recovery. After the switch, `failure` has etcd's state and how to continue."""

    target: RecoveryTarget
    furthest: Phase
    previous_run_ids: list[str]
    failure: Internal[Failure | None] = Field(default=None, alias="internal:failure")


class ProtectInput(Message):
    """The input of the step that re-creates the PodDisruptionBudget of a stuck replacement. `why` is logged."""

    user_cluster: str
    why: str
