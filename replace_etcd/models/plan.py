"""The result of the preflight: verdicts for people, and pins for every later step.

A pin is an identity (uid, member id) that is read once, before anything changes. Later steps may only confirm pins: a
name that is looked up again can mean another object (docs/contract.md, Etcd rules).
"""

from datetime import datetime
from enum import StrEnum
from typing import Any, Self

from pydantic import Field

from replace_etcd.models import Message, Successor
from replace_etcd.models.etcd_diagnosis import EtcdDiagnosis
from replace_etcd.models.flag import FlagPlace as FlagPlace  # noqa: PLC0414
from replace_etcd.models.phase import Phase
from replace_etcd.models.target import EtcdctlAccess as EtcdctlAccess  # noqa: PLC0414
from replace_etcd.models.target import IfSet as IfSet  # noqa: PLC0414
from replace_etcd.models.target import ReplacementTarget as ReplacementTarget  # noqa: PLC0414
from replace_etcd.models.target import Survivor as Survivor  # noqa: PLC0414
from replace_etcd.models.way_out import WayOut

NOTHING_TO_REPLACE = "nothing is to be replaced: every member answers"
"""The way out of the check that refuses on a healthy cluster."""
REPLICA_RECOMMENDED = "recommended: --drain replica"
"""In the evidence of a plan that would drain the whole node."""


class Verdict(StrEnum):
    """The result of one check."""

    OK = "ok"
    WARN = "warn"
    REFUSE = "refuse"


class Check(Message):
    """One check: what was found, and, if it refuses or warns, the way out."""

    name: str
    verdict: Verdict
    evidence: str
    way_out: str = ""
    """For people: a sentence, with the commands in it."""
    commands: IfSet[list[str]] = []
    """The commands of the way out, in their order, each one line for a shell."""

    @classmethod
    def of(cls, name: str, verdict: Verdict, evidence: str, way_out: WayOut | str = "") -> Self:
        """Return a check whose way out is a sentence, or a sentence and commands."""
        commands = way_out.commands if isinstance(way_out, WayOut) else []
        return cls(name=name, verdict=verdict, evidence=evidence, way_out=str(way_out), commands=commands)


class Member(Message):
    """A member as etcd lists it. Its id is hexadecimal text, because JSON readers do not keep 64 bits."""

    id: str
    name: str = ""
    peer_urls: list[str]
    client_urls: list[str] = []
    learner: bool = False

    @property
    def started(self) -> bool:
        """Whether the member has started: only then it has published its name."""
        return bool(self.name)


class Backup(Message):
    """A PodDisruptionBudget without the fields that a server sets; None if there was none."""

    manifest: dict[str, Any] | None = None


class DrainedPod(Message):
    """A pod on the node, and whether the drain evicts it."""

    namespace: str
    name: str
    uid: str
    evict: bool
    reason: str = ""


class Resume(Successor):
    """Where an unfinished replacement, or a runbook that a person left half done, is continued.

    `step` is the first phase: `protecting` (nothing is removed yet), `cleaning` (the member is removed), `adding` (its
    directory is empty, or the new member is listed) or `restoring` (the new member is a voter). `previous_run_ids` are
    the first runs whose record is taken over: this run restores what they changed. With `alarm_stands` the removed
    member has left an alarm, and etcd refuses writes until it is disarmed.
    """

    step: Phase
    why: str
    backup: Backup | None = None
    new_member_id: str | None = None
    alarm_stands: bool = False


class Plan(Message):
    """The read-only plan: what will be done to which object, and the result of every check."""

    diagnosis: IfSet[EtcdDiagnosis | None] = None
    """None if the preflight ended before it could ask etcd."""
    checks: list[Check]
    actions: list[str]
    drained: list[DrainedPod] = []
    target: ReplacementTarget | None = Field(default=None, alias="pins")
    for_steps: IfSet[dict[str, Any]] = {}
    """Fields of the pins that only describe our Pods, or are measured. An approval binds `target`, and not these."""
    members: list[Member] = []
    resume: Resume | None = None
    silent_seconds: float = 0.0
    """For how long the failed member had not answered at the end of the preflight; 0 if it was not asked."""
    made_at: datetime

    @property
    def refusals(self) -> list[Check]:
        """The checks that refuse."""
        return [check for check in self.checks if check.verdict is Verdict.REFUSE]

    def target_for_steps(self, target: ReplacementTarget) -> ReplacementTarget:
        """Return the pins that the orders carry."""
        return target.model_copy(update=self.for_steps)

    def with_checks(self, checks: list[Check]) -> Self:
        """Return the plan with checks that a later step has made, in place of those with the same names."""
        names = {check.name for check in checks}
        return self.model_copy(update={"checks": [*(c for c in self.checks if c.name not in names), *checks]})

    @property
    def is_needless(self) -> bool:
        """Whether all that refuses is that no member has failed."""
        return [check.way_out for check in self.refusals] == [NOTHING_TO_REPLACE]
