"""What `ReplaceFailedReplicas` takes, keeps and returns: one row for each user cluster with a failed replica."""

import hashlib
from collections import Counter
from collections.abc import Iterable
from datetime import datetime
from enum import StrEnum
from typing import Annotated

from pydantic import ConfigDict, Field

from replace_etcd.models import Input, Message
from replace_etcd.models.notice import WaitReason
from replace_etcd.models.plan import ReplacementTarget
from replace_etcd.models.request import (
    Approval,
    DrainMode,
    FreeText,
    JoinAs,
    Limits,
    NodeName,
    PdbMode,
    ReplacementRequest,
    SignedReason,
)
from replace_etcd.models.result import Outcome, ReplacementResult, Step
from replace_etcd.models.steps import LONG_AGO, StepResult

WORKFLOW_TYPE = "ReplaceFailedReplicas"
ID_PREFIX = "replace-failed-etcd."
LONGEST_REASON = 300
"""Thousands of rows fit into one payload of Temporal; the workflow or `plan` has the whole reason."""
GOOD = (Outcome.PLANNED, Outcome.REPLACED)

AtLeastOne = Annotated[int, Field(ge=1, le=10_000)]


class FailedReplicasRequest(Input):
    """The input of `ReplaceFailedReplicas`; the fields below `dry_run` are those of each replacement."""

    node: NodeName | None = Field(default=None, description="only replicas on this node")
    at_once: int = Field(default=5, ge=1, le=100, description="how many replacements run at the same time")
    max_incomplete: AtLeastOne = Field(
        default=1, description="start no more after so many that failed past the removal"
    )
    max_refused: AtLeastOne = Field(
        default=3, description="start no more after so many that were refused or rolled back"
    )
    dry_run: bool = False
    incident: FreeText | None = None
    requested_by: FreeText | None = None
    reason: FreeText | None = None
    join_as: JoinAs = JoinAs.AUTO
    pod_disruption_budget: PdbMode = PdbMode.DELETE
    drain: DrainMode = DrainMode.REPLICA  # a drain of the node would evict the replicas of the others
    limits: Limits = Limits()
    delete_emptydir_data: bool = True
    force_drain: bool = False
    require_snapshot: bool = False
    new_volume: bool = False

    @property
    def where(self) -> str:
        """Where it looks for them, for people."""
        return f"on {self.node}" if self.node else "in the admin cluster"

    def replacement_of(self, replica: "FailedReplica") -> ReplacementRequest:
        """The request for one of them."""
        own = {"node", "at_once", "max_incomplete", "max_refused", "dry_run"}
        which = {
            "user_cluster": replica.user_cluster,
            "stateful_set": replica.stateful_set,
            "failed_replica": replica.replica or None,
        }
        shared = self.model_dump(exclude=own, exclude_unset=True)
        return ReplacementRequest.model_validate({"drain": self.drain, **shared, **which})


class Stage(StrEnum):
    """How far a replica is."""

    FOUND = "found"
    PLANNED = "planned"
    STARTING = "starting"
    RUNNING = "running"
    ALREADY_RUNNING = "already_running"
    """Somebody else started its replacement; that one is left alone."""
    RECOVERED = "recovered"
    """The member serves again, so that nothing had to be replaced."""
    ENDED = "ended"


class FailedReplica(Message):
    """The failed replica of one user cluster, and what has become of it."""

    model_config = ConfigDict(frozen=False)

    user_cluster: str
    stateful_set: str
    replica: str = ""
    node: str = ""
    stage: Stage = Stage.FOUND
    outcome: Outcome | None = None
    reason: str = ""
    workflow_id: str = ""
    run_id: str = ""
    started_at: datetime | None = None
    ended_at: datetime | None = None
    approved_digest: str = ""
    """Stands for the pins of the plan that is to be approved."""
    digest_without_node: str = ""
    """The same if the node is deleted meanwhile; empty if it is Ready."""
    lost_lease: str | None = None
    """When its node last renewed its Lease; None if the node is Ready."""
    is_held: bool = False
    """Whether it has failed past the removal, and waits for people."""

    @property
    def state(self) -> str:
        """Its outcome, or how far it is."""
        return (self.outcome or self.stage).value

    def end(self, outcome: Outcome, reason: str, at: datetime) -> None:
        """Note how it ended."""
        self.stage, self.outcome, self.ended_at = Stage.ENDED, outcome, at
        self.explain(reason)

    def recover(self, reason: str, at: datetime) -> None:
        """Note that its member serves again."""
        self.stage, self.outcome, self.ended_at = Stage.RECOVERED, None, at
        self.explain(reason)

    def explain(self, reason: str) -> None:
        """Keep the beginning of a reason."""
        self.reason = reason if len(reason) <= LONGEST_REASON else f"{reason[:LONGEST_REASON]}…"

    def as_step(self) -> Step:
        """For `progress`, so that `watch` prints a line as soon as it has ended."""
        ended = self.ended_at or LONG_AGO
        return Step(
            name=self.user_cluster,
            summary=f"{self.replica}: {self.state}",
            started_at=self.started_at or ended,
            finished_at=ended,
            attempts=1,
            note=self.reason if self.stage is Stage.RECOVERED else "",
            error=f"{self.state}: {self.reason}" if self.outcome and self.outcome not in GOOD else "",
        )


class Continued(Message):
    """What one run hands to the next, which continues it with a new history."""

    model_config = ConfigDict(frozen=False)

    replicas: list[FailedReplica] = []
    not_seen: list[str] = []
    approved: Approval | None = None
    node_down: SignedReason | None = None
    incomplete: int = 0
    """How many have failed past the removal since somebody last said `retry`."""
    refused: int = 0
    told: int = 0
    """How many events the audit has of the runs before."""
    admin_cluster: str = ""


class FailedReplicasResult(ReplacementResult):
    """The result: `outcome` is the worst of all, so that `watch` and `status` read it as that of one replacement."""

    user_cluster: str = ""
    replicas: list[FailedReplica] = []
    counts: dict[str, int] = {}


class RunningQuery(Message):
    """Of which user clusters a replacement may be running."""

    user_clusters: list[str]


class RunningReplacements(StepResult):
    """Those of which one is running, with its run id, and the pod whose member it replaces, if that is known."""

    run_ids: dict[str, str] = {}
    replicas: dict[str, str] = {}
    admin_cluster: str = ""
    """The worker's, because a workflow cannot read settings; its replacements get their ids by it."""


class ReplacementEnded(StepResult):
    """How a replacement ended."""

    outcome: Outcome
    reason: str = ""


class ApprovedPlan(Message):
    """The plan that people have approved together with others, for the replacement that is to carry out this one only.

    `node_down` is somebody's word that the node is off, void if the node has renewed its Lease since `lost_lease`.
    `digest_without_node` stands for the plan if a node that was not Ready is deleted meanwhile.
    """

    digest: str
    digest_without_node: str = ""
    approval: Approval
    node_down: SignedReason | None = None
    lost_lease: str | None = None


class ReplicaEvent(Message):
    """What a replacement tells `ReplaceFailedReplicas`, which tells people about all of them together."""

    run_id: str
    event: WaitReason | Outcome
    reason: str = ""


def digest(target: ReplacementTarget) -> str:
    """A short text that differs if the pins do, apart from whether the node is Ready: it may come back meanwhile.

    `follows_earlier_removal` is left out, so that workers of an earlier release, which do not know it, find the same.
    """
    lasting = target.model_copy(update={"node_ready": True, "node_lease": ""})
    return hashlib.sha256(lasting.model_dump_json(exclude={"follows_earlier_removal"}).encode()).hexdigest()[
        :24
    ]


def counts(replicas: Iterable[FailedReplica]) -> dict[str, int]:
    """How many there are of each state."""
    return dict(Counter(each.state for each in replicas))


def in_words(replicas: Iterable[FailedReplica]) -> str:
    """The counts for people."""
    return ", ".join(f"{number} {state.replace('_', ' ')}" for state, number in counts(replicas).items())


def first_reason(replicas: Iterable[FailedReplica], outcome: Outcome) -> str:
    """Why the first one with this outcome has it: often the others have it for the same reason."""
    reasons = (
        f"{each.user_cluster}: {each.reason}" for each in replicas if each.outcome is outcome and each.reason
    )
    return next(reasons, "")


def worst_outcome(replicas: Iterable[FailedReplica]) -> Outcome:
    """The outcome of the whole; `refused` if nothing was begun."""
    outcomes = {Outcome.REPLACED if each.stage is Stage.RECOVERED else each.outcome for each in replicas}
    input = (
        (Outcome.LEFT_INCOMPLETE, {Outcome.LEFT_INCOMPLETE, Outcome.INTERRUPTED}),
        (Outcome.ROLLED_BACK, {Outcome.ROLLED_BACK, Outcome.CANCELLED}),
        (Outcome.REFUSED, {Outcome.REFUSED, Outcome.DECLINED}),
        (Outcome.REPLACED, {Outcome.REPLACED}),
    )
    return next((worst for worst, those in input if outcomes & those), Outcome.REFUSED)
