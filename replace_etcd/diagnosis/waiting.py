"""Diagnoses a pod that a step is waiting for, and decides whether further waiting can help.

The evidence and the diagnosis are the same as in the preflight, so a failed wait quotes Kubernetes or etcd.
"""

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from replace_etcd.cluster import NODE, POD, STATEFUL_SET
from replace_etcd.diagnosis.case import Case
from replace_etcd.diagnosis.causes.table import finding_about
from replace_etcd.diagnosis.judge import diagnose_member
from replace_etcd.diagnosis.pod import Finding
from replace_etcd.diagnosis.unfinished import remedy_for_stale_dns
from replace_etcd.errors import CannotStart, NotYet, PodRefused, PreconditionFailed, RecordGone
from replace_etcd.etcd.progress import TRANSIENT_ERRORS, Progress, Reached
from replace_etcd.kubernetes.objects import Node, Pod
from replace_etcd.models.etcd_diagnosis import Cause, Cure, MemberDiagnosis, Trait
from replace_etcd.models.failure import Failure
from replace_etcd.models.recovery import Target
from replace_etcd.models.target import UNSEEN, ReplacementTarget
from replace_etcd.observation.reading import if_permitted
from replace_etcd.observation.replica import collect_member, now_of, with_node
from replace_etcd.observation.value import MemberEvidence
from replace_etcd.step import report_progress
from replace_etcd.toolbox import Toolbox

DIAGNOSIS_SECONDS = 3.0
"""The interval between diagnoses, and the delay before the first. Most waits end sooner and cost no extra request."""
LASTING_SECONDS = 60.0
"""After this long, a person must fix a cause that may pass by itself."""
FINAL_REASONS = ("InvalidImageName", "ErrImageNeverPull")
CORDONED = "were unschedulable"
"""The scheduler's words for a cordoned node."""


class PodWatch:
    """Diagnoses a pod at intervals while a step polls."""

    def __init__(self, tools: Toolbox, target: Target) -> None:
        self._tools = tools
        self._target = target
        self._due = time.monotonic() + DIAGNOSIS_SECONDS
        self._found: MemberDiagnosis | None = None
        self._failure: Failure | None = None
        self._since = 0.0
        """When the current cause was first diagnosed, by the monotonic clock."""
        self.waiting_cannot_help = False

    async def diagnosis(self, pod: str, *, at_once: bool = False) -> MemberDiagnosis | None:
        """Return the newest diagnosis; None while nothing is known to be wrong."""
        if at_once or time.monotonic() >= self._due:
            try:
                await self._refresh(pod)
            except TRANSIENT_ERRORS as error:  # keep the previous diagnosis
                report_progress(error.failure.prefixed(f"{pod} could not be diagnosed"))
            self._due = time.monotonic() + DIAGNOSIS_SECONDS
        return self._found

    async def failure(self, pod: str, *, at_once: bool = False) -> Failure | None:
        """Return the newest diagnosis with its remedy; None while nothing is known to be wrong."""
        return self._failure if await self.diagnosis(pod, at_once=at_once) else None

    async def _refresh(self, name: str) -> None:
        cluster, target = self._tools.cluster, self._target
        member = MemberEvidence(name, target.container, await cluster.get(POD, name, target.user_cluster))
        member = await collect_member(cluster, target.user_cluster, member)
        if node := await self._node_of(member.pod):
            member = await with_node(cluster, member, [node])
        case = Case(member, now_of(cluster))
        finding = finding_about(case)
        if _may_be_joining(case, finding):
            self._found = None
            self.waiting_cannot_help = False
            return
        if self._found is None or self._found.cause is not finding.cause:
            self._since = time.monotonic()
        if (
            stateful_set := await cluster.get(STATEFUL_SET, target.stateful_set, target.user_cluster)
        ) is None:
            raise PreconditionFailed(f"somebody has deleted StatefulSet {target.stateful_set}")
        found = diagnose_member(finding, member, stateful_set)
        has_started = member.is_running or member.container_status.restarts
        if has_started and (remedy := remedy_for_stale_dns(finding.cause)):
            found = found.model_copy(update={"remedy": remedy})
        self._found = found
        self._failure = failure_of_member(finding, self._found)
        self.waiting_cannot_help = needs_a_person(finding, member, time.monotonic() - self._since)

    async def _node_of(self, pod: Pod | None) -> Node | None:
        """Return the pod's node, or the only node that a replacement's new pod can use."""
        target, name = self._target, pod.node_name if pod else None
        if isinstance(target, ReplacementTarget):
            if target.node_uid == UNSEEN:
                return None
            name = name or (None if pod and target.volume_can_move else target.node)
        return await if_permitted(self._tools.cluster.get(NODE, name)) if name else None


def _may_be_joining(case: Case, finding: Finding) -> bool:
    """A member that is receiving its snapshot does not answer either; the step reports that case itself."""
    if case.is_between_crashes:  # the step may have cured the data, and a start script may give up at first
        return finding.is_symptom or finding.cause.cure is not Cure.REPAIR
    is_silent = finding.cause in (Cause.HANGS, Cause.STARTING) or (
        finding.is_symptom and finding.cause is Cause.CONTAINER
    )
    return case.member.is_running and is_silent


def needs_a_person(finding: Finding, member: MemberEvidence, seconds: float) -> bool:
    """Whether a person must intervene, because waiting cannot help a new member whose problem has lasted `seconds`."""
    status = member.container_status
    if status.waiting.reason in FINAL_REASONS:
        return True
    is_cordoned = (
        CORDONED in finding.said
    )  # another replacement may have cordoned the node, and will uncordon it
    if finding.cause.has(Trait.MAY_PASS) and seconds >= LASTING_SECONDS and not is_cordoned:
        return True
    has_crashed = not member.is_running or finding.cause in (Cause.PROBE, Cause.OUT_OF_MEMORY)
    return has_crashed and status.restarts >= finding.cause.restarts


def failure_of_member(finding: Finding, found: MemberDiagnosis) -> Failure:
    """Return the diagnosis that was made from this finding as a failure, with the remedy."""
    parts = finding.parts or Failure(cause=finding.text)
    remedies = [found.remedy] if found.remedy else []
    return parts.model_copy(update={"cause": f"{found.pod} {parts.cause}", "remedies": remedies})


def with_diagnosis(reached: Reached, tools: Toolbox, target: Target, pod: str) -> Reached:
    """Wrap a polled condition so that each unsuccessful poll reports the diagnosis of the new member.

    The wrapper raises `CannotStart` if waiting cannot help.
    """
    watch = PodWatch(tools, target)

    async def watched(progress: Progress) -> bool:
        try:
            if await reached(progress):
                return True
            seen = progress.last_report
        except (RecordGone, PodRefused):
            raise
        except TRANSIENT_ERRORS as error:
            seen = error.failure
        failure = await watch.failure(pod)
        if failure and watch.waiting_cannot_help:
            raise CannotStart(failure.prefixed("the new member cannot join, and waiting does not help"))
        raise NotYet(failure or seen)

    return watched


@asynccontextmanager
async def explaining_timeout(tools: Toolbox, target: ReplacementTarget, pod: str) -> AsyncIterator[None]:
    """Append the pod's diagnosis to the `NotYet` error of a wait for that pod that has timed out."""
    try:
        yield
    except NotYet as error:
        diagnosed = await PodWatch(tools, target).failure(pod, at_once=True)
        raise NotYet(Failure.of(error.failure, diagnosed or "")) from error
