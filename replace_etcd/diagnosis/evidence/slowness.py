"""Finds lasting slowness in a member's log, and names its cause only on evidence. No I/O.

A busy etcd logs a few slow requests, and an election or a defragmentation delays many at once. Neither lasts.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from statistics import median

from replace_etcd.diagnosis.evidence.etcd_log import SlowRequest, slow_requests
from replace_etcd.diagnosis.evidence.etcd_messages import SLOW_APPLY, SLOW_CALL
from replace_etcd.diagnosis.observation.container import THROTTLED
from replace_etcd.diagnosis.observation.replica import TAIL_LINES
from replace_etcd.diagnosis.observation.value import MemberEvidence, Observation
from replace_etcd.models.failure import Failure
from replace_etcd.models.in_words import size_in_words
from replace_etcd.models.remedy import Remedy

SLOW_SECONDS = 0.5
WINDOW, INTERVAL = timedelta(minutes=1), timedelta(seconds=10)
INTERVALS = 5
"""Slowness lasts if so many intervals of the window have a slow request."""
FLOOD, INTERVALS_OF_FLOOD = 500, 2
"""With this many slow requests, the lines that were read cover less time, so fewer intervals suffice."""
MANY_WARNINGS = 20
VERY_SLOW_SECONDS, SMALL_RESPONSE = 1.0, 2**12
"""Below `MANY_WARNINGS`, only requests this slow and this small count, because a periodic large read is normal."""
LARGE_RESPONSE = 2**20
COMPARE_METRICS = Remedy.of(
    "compare etcd's metrics of CPU, disk syncs and peer round trips",
    why="the cause of the slowness is not known",
)


@dataclass(frozen=True)
class Slowness:
    """How slow a member is, and what may help."""

    parts: Failure
    remedy: Remedy

    @property
    def text(self) -> str:
        """A clause that follows the pod's name."""
        return f"{self.parts.cause} ({'; '.join(self.parts.findings)})"


def slow_members(observed: Observation) -> dict[str, Slowness]:
    """Return the members that serve slowly, by pod."""
    found = {pod: slowness_of(observed.member(pod), observed.now) for pod in observed.following}
    return {pod: slowness for pod, slowness in found.items() if slowness}


def slowness_of(member: MemberEvidence, now: datetime) -> Slowness | None:
    """Return the member's slowness, if that has lasted until a moment ago."""
    # One request may cause both warnings, so their numbers are not added.
    by_warning = [_lasting(member, warning, now) for warning in (SLOW_CALL, SLOW_APPLY)]
    if not (requests := max(by_warning, key=len)):
        return None
    seconds = [request.seconds for request in requests]
    span = (requests[-1].at - requests[0].at).total_seconds()
    facts = [
        f"{len(requests)} slow requests in {span:.0f} s: median {median(seconds):.1f} s, longest {max(seconds):.1f} s"
    ]
    remedies = []
    if member.throttled and member.throttled >= THROTTLED:
        facts.append(
            f"its CPU limit of {member.cpu_limit} has throttled it in {member.throttled:.0%} of the periods"
        )
        action = f"raise resources.limits.cpu of container {member.container}"
        remedies.append(
            Remedy.of(action, why="the change starts a rollout, so make it only while no member is down")
        )
    if (size := int(median(request.response_bytes for request in requests))) >= LARGE_RESPONSE:
        facts.append(f"their median response has {size_in_words(size)}")
        remedies.append(Remedy.of("let the clients read fewer keys in one request"))
    remedy, *others = remedies or [COMPARE_METRICS]
    for other in others:
        remedy = remedy.otherwise(f"if that does not help, {other.action}")
    return Slowness(Failure(cause="answers slowly", findings=facts), remedy)


def _lasting(member: MemberEvidence, warning: str, now: datetime) -> Sequence[SlowRequest]:
    log = member.logs.current
    slow = [request for request in slow_requests(log, warning) if request.seconds >= SLOW_SECONDS]
    if not slow or now - slow[-1].at > WINDOW:
        return []
    latest = [request for request in slow if slow[-1].at - request.at < WINDOW]
    if len(latest) < MANY_WARNINGS:
        latest = [
            request
            for request in latest
            if request.seconds >= VERY_SLOW_SECONDS and request.response_bytes <= SMALL_RESPONSE
        ]
    intervals = {(slow[-1].at - request.at) // INTERVAL for request in latest}
    is_flood = len(latest) >= FLOOD and log.count("\n") >= TAIL_LINES
    has_lasted = len(intervals) >= (INTERVALS_OF_FLOOD if is_flood else INTERVALS)
    return latest if has_lasted else []
