"""Scripted activities, with which the workflows are tested without a cluster.

One dynamic activity stands in for all activities. It returns what the real ones return on success, records their
inputs, and fails where the script says so. The real activities are tested with `ActivityHarness`.
"""

import asyncio
import uuid
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

from temporalio import activity
from temporalio.client import WorkflowHandle
from temporalio.common import RawValue
from temporalio.exceptions import ApplicationError

from replace_etcd.models.audit import AuditEvent
from replace_etcd.models.flag import FlagPlace
from replace_etcd.models.notice import Notice
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Backup, Check, Member, Plan, Verdict
from replace_etcd.models.steps import (
    AuditInput,
    BackedUp,
    EarlierChanges,
    MemberAdded,
    MemberRemoved,
    MembersSeen,
    NodeTaken,
    NoticeInput,
    PreflightResult,
    RemovalSettled,
    SnapshotTaken,
    StepResult,
    UtilityPodReady,
)
from replace_etcd.models.target import ReplacementTarget, Survivor
from tests.support.scripted.declared import REPORTING
from workflows.engine.activities import EARLY_ATTEMPTS, MAXIMUM_RETRY_INTERVAL

TARGET = ReplacementTarget(
    user_cluster="user-cluster-1",
    replica="kube-etcd-1",
    ordinal=1,
    voters=3,
    member_id="b1",
    member_name="kube-etcd-1",
    peer_urls=["https://kube-etcd-1.kube-etcd:2380"],
    client_urls=["https://kube-etcd-1.kube-etcd:2379"],
    etcd_version="3.5.35",
    join_as_learner=True,
    survivors=[
        Survivor(pod="kube-etcd-0", pod_uid="uid-0", member_id="a0"),
        Survivor(pod="kube-etcd-2", pod_uid="uid-2", member_id="c2"),
    ],
    stateful_set_uid="uid-sts",
    container="kube-etcd",
    flag=FlagPlace(
        pointer="/spec/template/spec/containers/0/args/3",
        original="--initial-cluster-state=new",
        existing="--initial-cluster-state=existing",
    ),
    update_strategy={"type": "RollingUpdate"},
    pod_uid="uid-1",
    claim="data-kube-etcd-1",
    claim_uid="uid-claim",
    certificates_secret="kube-etcd-certs-x",
    data_path=".",
    node="node-2",
    node_uid="uid-node",
    node_hostname="node-2",
    pdb="kube-etcd-pdb",
    pdb_uid="uid-pdb",
    pdb_mode="delete",
    drain_mode="node",
)
PLAN = Plan(
    checks=[Check(name="quorum", verdict=Verdict.OK, evidence="2 of 3")],
    actions=["..."],
    target=TARGET,
    made_at=datetime(2026, 1, 1, tzinfo=UTC),
)
REFUSING = PLAN.model_copy(
    update={
        "target": None,
        "checks": [Check(name="quorum", verdict=Verdict.REFUSE, evidence="1 of 3", remedy="recover it")],
    }
)
VOTERS = [
    Member(id=i, name=f"kube-etcd-{n}", peer_urls=[f"https://kube-etcd-{n}:2380"])
    for n, i in enumerate("abc")
]
BACKUP = Backup(manifest={"metadata": {"name": "kube-etcd-pdb"}, "spec": {"minAvailable": 2}})
BESIDE_THE_STEPS = "look_after_etcd"
"""It has no fixed place among the calls."""


def _final_if_overdue(error: ApplicationError) -> ApplicationError:
    """End the retries after the step's time limit. The time-skipping server now and then loses that limit."""
    info = activity.info()
    limit = info.schedule_to_close_timeout
    if limit and info.attempt > 2 * (EARLY_ATTEMPTS + limit / MAXIMUM_RETRY_INTERVAL):
        return ApplicationError(error.message, *error.details, type=error.type, non_retryable=True)
    return error


class Script:
    """The result of each activity, and the calls that were made."""

    def __init__(self) -> None:
        self.queue = uuid.uuid4().hex  # so that workflows left by an earlier test do not reach a later one
        self.calls: list[str] = []  # steps only, without the audit and notification activities
        self.events: list[AuditEvent] = []
        self.deliveries: list[int] = []
        self.notices: list[Notice] = []
        self.out_of_reach: set[str] = set()
        self.inputs: dict[str, dict[str, Any]] = {}
        self.errors: dict[str, ApplicationError] = {}
        self.always: dict[str, ApplicationError] = {}
        self.waits: dict[str, asyncio.Event] = {}
        self.says: dict[str, tuple[object, ...]] = {}
        self.requests_cancellation_of: WorkflowHandle[Any, Any] | None = None
        self.begun: dict[str, asyncio.Event] = {}
        self.answers: dict[str, StepResult] = {
            "preflight": PreflightResult(plan=PLAN),
            "back_up_pod_disruption_budget": BackedUp(backup=BACKUP),
            "create_utility_pod": UtilityPodReady(uid="uid-utility", member_inode="7"),
            "create_learner_pod": UtilityPodReady(uid="uid-learner", member_inode="7"),
            "take_node": NodeTaken(),
            "take_snapshot": SnapshotTaken(),
            "remove_member": MemberRemoved(members=VOTERS[:2]),
            "recall_what_was_begun": EarlierChanges(
                target=TARGET, can_roll_back=True, furthest=Phase.DRAINING
            ),
            "settle_removal": RemovalSettled(may_be_sent=True),
            "add_member": MemberAdded(member_id="b2", members=VOTERS),
            "wait_for_voter": MembersSeen(members=VOTERS),
            "verify_replacement": MembersSeen(members=VOTERS),
        }

    def fail(self, name: str, kind: str = "Invalid") -> None:
        """Make an activity fail once with a non-retryable error; a later call as a compensation succeeds."""
        self.errors[name] = ApplicationError(f"{name} went wrong", type=kind, non_retryable=True)

    def block(self, name: str, *, saying: str | tuple[object, ...] = "") -> asyncio.Event:
        """Block an activity until `release`; return an event that is set when the activity has started."""
        self.says[name] = (saying,) if isinstance(saying, str) else saying
        self.waits[name] = asyncio.Event()
        self.begun[name] = asyncio.Event()
        return self.begun[name]

    def release(self, name: str) -> None:
        """Let a blocked activity finish."""
        self.waits[name].set()

    @activity.defn(dynamic=True)
    async def play(self, arguments: Sequence[RawValue]) -> Any:
        """Stand in for any activity: record the call, then return the scripted result."""
        name = activity.info().activity_type
        input = activity.payload_converter().from_payload(arguments[0].payload, dict)
        is_step = name not in REPORTING
        if is_step and name != BESIDE_THE_STEPS:
            self.calls.append(name)
        if is_step:
            self.inputs[name] = input
        if name in self.waits:
            self.begun[name].set()
            await self._wait(name)
        if name == "request_cancellation" and self.requests_cancellation_of:
            await self.requests_cancellation_of.cancel()
        if name in self.errors:
            raise self.errors.pop(name)
        if not is_step:
            return self._hear(name, input)
        if name in self.always:
            raise _final_if_overdue(self.always[name])
        return (await self.answer(name)).model_copy(update={"attempts": activity.info().attempt})

    async def answer(self, name):
        """Return the result of a step that succeeds."""
        return self.answers.get(name, StepResult())

    def _hear(self, name: str, input: dict[str, Any]) -> StepResult:
        """Receive events as the audit store and the notification receivers do, recognising duplicates."""
        if name in self.out_of_reach:
            raise ApplicationError(f"{name}: nobody answers")
        if name == "send_notification":
            self.notices.append(NoticeInput.model_validate(input).notice)
            return StepResult()
        known = {(event.run_id, event.key) for event in self.events}
        told = AuditInput.model_validate(input).events
        self.deliveries.append(len(told))
        self.events += [event for event in told if (event.run_id, event.key) not in known]
        return StepResult()

    async def _wait(self, name: str) -> None:
        """Wait like a real activity, which learns of a cancellation through its heartbeats."""
        released = self.waits[name]
        while not released.is_set():
            activity.heartbeat(*self.says[name])
            try:
                await asyncio.wait_for(released.wait(), 0.05)
            except TimeoutError:
                continue
