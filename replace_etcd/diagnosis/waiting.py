"""Why a pod that a step waits for does not get there, and whether waiting can help.

A wait uses the same evidence and the same judgement as the plan, so it ends with the words of Kubernetes or etcd.
"""

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from replace_etcd.cluster import NODE, POD, Object
from replace_etcd.diagnosis.collect import collect_member, collect_node, now_of
from replace_etcd.diagnosis.evidence import MemberEvidence
from replace_etcd.diagnosis.judge import described
from replace_etcd.diagnosis.pod import Finding, why_not_started
from replace_etcd.diagnosis.process import why_silent
from replace_etcd.errors import CannotStart, NotYet, RecordGone
from replace_etcd.etcd.progress import PASSING, Progress, Reached
from replace_etcd.kubernetes.edits.stateful_set import read_stateful_set
from replace_etcd.models.etcd_diagnosis import Cause, MemberDiagnosis
from replace_etcd.models.plan import ReplacementTarget
from replace_etcd.step import report_progress
from replace_etcd.toolbox import Toolbox

DIAGNOSIS_SECONDS = 3.0
"""The pause between two diagnoses, and before the first: most waits end sooner, and then cost no request."""
CRASHES = {
    **dict.fromkeys((Cause.CONFIGURATION, Cause.VOLUME, Cause.VOLUME_FULL, Cause.OUT_OF_MEMORY), 1),
    **dict.fromkeys((Cause.DAMAGED_DATA, Cause.OTHER_CLUSTER, Cause.DIFFERENT_DATA, Cause.REMOVED), 1),
    Cause.LOST_DATA: 2,
    **dict.fromkeys((Cause.PROBE, Cause.CONTAINER, Cause.UNKNOWN_ERROR, Cause.CERTIFICATE), 4),
}
"""After so many restarts, the next one will not help.

The first starts of a new member often fail, because its peers do not know the new pod's address yet; they then
refuse its certificate, and a start script gives up.
"""
LASTING = (Cause.NO_POD, Cause.UNSCHEDULABLE, Cause.IMAGE, Cause.CONTAINER, Cause.INIT_CONTAINER)
LASTING_SECONDS = 60.0
"""These causes may pass, as when a registry was away for a moment; after so long they need a person."""
FINAL_REASONS = ("InvalidImageName", "ErrImageNeverPull")
CORDONED = "were unschedulable"
"""In the scheduler's message. Another replacement may have cordoned the node, and will uncordon it."""


class PodWatch:
    """Diagnoses a pod at intervals while a step polls."""

    def __init__(self, tools: Toolbox, target: ReplacementTarget) -> None:
        self._tools = tools
        self._target = target
        self._due = time.monotonic() + DIAGNOSIS_SECONDS
        self._found: MemberDiagnosis | None = None
        self._since = 0.0
        """Since when the diagnosis has had the same cause."""
        self.waiting_cannot_help = False

    async def diagnosis(self, pod: str, *, at_once: bool = False) -> MemberDiagnosis | None:
        """Return the newest diagnosis; None while nothing is known to be wrong."""
        if at_once or time.monotonic() >= self._due:
            try:
                await self._renew(pod)
            except PASSING as error:  # the wait goes on with what is known
                report_progress(f"{pod} could not be diagnosed: {error}")
            self._due = time.monotonic() + DIAGNOSIS_SECONDS
        return self._found

    async def _renew(self, name: str) -> None:
        cluster, target = self._tools.cluster, self._target
        member = MemberEvidence(name, target.container, await cluster.get(POD, name, target.user_cluster))
        member = await collect_member(cluster, target.user_cluster, member)
        node = await cluster.get(NODE, _node_of(member.pod) or target.node)
        if node is not None and (member.pod is None or _node_of(member.pod) or not target.volume_can_move):
            member = await collect_node(cluster, member, [node])
        finding = why_not_started(member) or why_silent(member, now_of(cluster))
        if finding.cause is Cause.HANGS or (finding.cause is Cause.STARTING and member.is_running):
            # A member that receives its snapshot is just as silent; the step knows more about that.
            self._found, self.waiting_cannot_help = None, False
            return
        if self._found is None or self._found.cause is not finding.cause:
            self._since = time.monotonic()
        self._found = described(finding, member, await read_stateful_set(self._tools, target))
        self.waiting_cannot_help = needs_a_person(finding, member, time.monotonic() - self._since)


def needs_a_person(finding: Finding, member: MemberEvidence, seconds: float) -> bool:
    """Whether waiting cannot help a new member that has had this cause for so many seconds."""
    status = member.container_status
    waiting = (status.get("state") or {}).get("waiting") or {}
    if waiting.get("reason") in FINAL_REASONS:
        return True
    if finding.cause in LASTING and seconds >= LASTING_SECONDS and CORDONED not in finding.text:
        return True
    has_crashed = not member.is_running or finding.cause in (Cause.PROBE, Cause.OUT_OF_MEMORY)
    return has_crashed and status.get("restartCount", 0) >= CRASHES.get(finding.cause, float("inf"))


def with_way_out(found: MemberDiagnosis) -> str:
    """Write the diagnosis of a member, and what repairs it."""
    return f"{found}; {found.way_out}" if found.way_out else str(found)


def naming_the_obstacle(reached: Reached, tools: Toolbox, target: ReplacementTarget) -> Reached:
    """Add the diagnosis of the new member to a poll that fails; `CannotStart` if waiting cannot help."""
    watch = PodWatch(tools, target)

    async def watched(progress: Progress) -> bool:
        try:
            if await reached(progress):
                return True
            seen = progress.last_report
        except RecordGone:
            raise
        except PASSING as error:
            seen = str(error)
        found = await watch.diagnosis(target.replica)
        if found and watch.waiting_cannot_help:
            raise CannotStart(f"the new member cannot join, and waiting does not help: {with_way_out(found)}")
        raise NotYet(with_way_out(found) if found else seen)

    return watched


@asynccontextmanager
async def explaining_timeout(tools: Toolbox, target: ReplacementTarget, pod: str) -> AsyncIterator[None]:
    """Add the diagnosis of a pod to a wait for that pod whose time is over."""
    try:
        yield
    except NotYet as error:
        found = await PodWatch(tools, target).diagnosis(pod, at_once=True)
        raise NotYet(f"{error}; {with_way_out(found)}" if found else str(error)) from error


def _node_of(pod: Object | None) -> str:
    return str(pod["spec"].get("nodeName") or "") if pod else ""
