"""The healthy members of one user cluster's etcd, and what they say of the failed one.

A list counts only where the survivors agree on it: `member list` is not linearizable in 3.4, and a removal
that timed out may be applied seconds later (docs/contract.md, Phases).
"""

import asyncio
import math
import time
from datetime import datetime

from replace_etcd.cluster import Object
from replace_etcd.errors import (
    CommandFailed,
    NotSent,
    NotYet,
    PreconditionFailed,
    Recovered,
    ReplacementError,
)
from replace_etcd.etcd.client import EtcdClient, Place, output_of
from replace_etcd.etcd.etcdctl import (
    ALARM_LIST,
    ENDPOINT_STATUS,
    MEMBER_LIST,
    NOBODY,
    Alarm,
    parse_alarms,
    parse_members,
)
from replace_etcd.etcd.health import read_statuses, unplanned_members
from replace_etcd.models.plan import Member, ReplacementTarget, Survivor
from replace_etcd.runtime.gather import gather
from replace_etcd.step import report_progress

__all__ = ["Place", "Survivors", "output_of"]

PROBE_PAUSE_SECONDS = 0.5
PROBE_SECONDS = 2
LAST_PROBE_SECONDS = 1
LEFT_TO_EVICTION_SECONDS = 1.3
"""Of the time to see a member fail: its last probe, and what comes between the watch and that."""
GONE_PROBE_SECONDS = 0.3
"""Of a member whose pod has ended: who came back all the same answers at once, and nobody else can."""
FEWEST_PROBES = 3
ASKED_TIMES = 3


class Survivors(EtcdClient):
    """Asks all of them, or whichever takes a command."""

    async def members(self, target: ReplacementTarget) -> list[Member]:
        """The member list that every survivor confirms; `NotYet` while they differ."""
        pods = pods_of_survivors(target)
        etcd = await self.having_asked_through(target, pods[0], MEMBER_LIST)
        return await etcd.agreed_members(target, pods)

    async def members_by_any(self, target: ReplacementTarget) -> list[Member]:
        """The member list as one survivor tells it: enough where a wrong answer does no harm."""
        return parse_members(output_of("etcdctl member list", await self.run_in_any(target, MEMBER_LIST)))

    async def alarms(self, target: ReplacementTarget) -> list[Alarm]:
        """The alarms of the whole cluster, as one survivor tells them."""
        return parse_alarms(output_of("etcdctl alarm list", await self.run_in_any(target, ALARM_LIST)))

    async def may_serve(self, place: Place, pod: Object) -> bool:
        """Whether a pod's own member answers; one whose container runs and that cannot be asked may serve, too.

        `NotSent` where this worker has no turn to ask: that says nothing of it.
        """
        if not container_runs(pod, place.container):
            return False
        for _ in range(ASKED_TIMES):
            try:
                await self.status(place, pod["metadata"]["name"])
            except CommandFailed:
                return False
            except NotSent:
                raise
            except ReplacementError as error:
                report_progress(f"{pod['metadata']['name']} cannot be asked whether it serves: {error}")
                await asyncio.sleep(PROBE_PAUSE_SECONDS)
            else:
                return True
        return True

    async def answers(self, target: ReplacementTarget, survivor: Survivor, *, seconds: float) -> bool:
        """Whether the pinned member answers a survivor; one that is dead costs the whole time."""
        for url in target.client_urls:
            try:
                status = await self.status(target, survivor.pod, endpoint=url, seconds=seconds)
            except CommandFailed:
                continue
            if status.member_id == target.member_id:  # an advertised 127.0.0.1 is the survivor itself
                return True
        return False

    async def must_still_fail(self, target: ReplacementTarget, *, seconds: float) -> None:
        """Probe the failed member until the time is over; `Recovered` where it answers.

        The last probe ends with the time, and no sooner: a member that is about to recover must be seen to.
        """
        if target.is_proved_wrong:  # it answers, and its data does not become right by waiting
            await self.must_be_healthy(target)
            return
        until = time.monotonic() + seconds
        probes = 0
        while True:
            begun = time.monotonic()
            probe = next_probe(until - begun)
            await gather(self.must_be_silent(target, seconds=probe), self.must_be_healthy(target))
            probes += 1
            report_progress(f"member {target.member_name} does not answer: probe {probes}")
            took, left = time.monotonic() - begun, until - time.monotonic()
            if left <= 0:
                return
            await asyncio.sleep(pause_before_next_probe(probes, took, left))

    async def must_not_have_recovered(self, target: ReplacementTarget, *, seconds: float) -> None:
        """Probe once before the eviction, unless the member is replaced for its data and not for its silence."""
        if not target.is_proved_wrong:
            await self.must_be_silent(target, seconds=seconds)

    async def must_be_silent(self, target: ReplacementTarget, *, seconds: float) -> None:
        """Probe the pinned member once from every survivor; `Recovered` where it answers one."""
        answered = await gather(
            *(self.answers(target, survivor, seconds=seconds) for survivor in target.survivors)
        )
        if any(answered):
            raise Recovered(f"member {target.member_name} ({target.member_id}) answers again")

    async def must_be_healthy(self, target: ReplacementTarget) -> None:
        """Every survivor is the member of the plan, has a leader and answers; `NotYet` where it may soon."""
        pods = pods_of_survivors(target)
        health = await read_statuses(
            await self.having_asked_through(target, pods[0], ENDPOINT_STATUS), target, pods
        )
        if others := unplanned_members(health, target):
            raise PreconditionFailed("; ".join(others))
        for pod, answer in health.silent.items():
            if answer.error is not None and not isinstance(answer.error, CommandFailed):
                raise answer.error
            raise NotYet(f"survivor {pod} does not answer: {answer.words}") from answer.error
        for pod, status in health.statuses.items():
            if status.leader_id == NOBODY:
                raise NotYet(f"survivor {pod} has no leader right now")


def pods_of_survivors(target: ReplacementTarget) -> list[str]:
    """The pods in which the survivors are asked."""
    return [survivor.pod for survivor in target.survivors]


def container_runs(pod: Object, container: str) -> bool:
    """Whether the container runs right now: one that crashes again and again is `Running` as a pod."""
    statuses = (pod.get("status") or {}).get("containerStatuses") or []
    return any(
        status["name"] == container and "running" in (status.get("state") or {}) for status in statuses
    )


def next_probe(left: float) -> float:
    """How long the next probe may wait for an answer, so that probes of one length fill what is left; in seconds."""
    more = max(1, math.ceil(left / PROBE_SECONDS))
    return round(max(LAST_PROBE_SECONDS, left / more), 1)


def last_probe(seen: datetime, now: datetime) -> float:
    """How long the eviction's own probe may wait for an answer: what the watch, that ended when `seen`, has left to it.

    A second at least, since a member under load answers late; in seconds.
    """
    left = LEFT_TO_EVICTION_SECONDS - (now - seen).total_seconds()
    return round(min(max(LAST_PROBE_SECONDS, left), LEFT_TO_EVICTION_SECONDS), 1)


def pause_before_next_probe(probes: int, took: float, left: float) -> float:
    """How long to wait for the next probe, so that they are spread evenly and the last one ends just after the time.

    There were `probes`, and the last one took as long as the next one will: a dead member costs it its whole time.
    All in seconds.
    """
    more = max(FEWEST_PROBES - probes, 1, int((left + PROBE_PAUSE_SECONDS) / (took + PROBE_PAUSE_SECONDS)))
    return max(0.0, left / more - (took if more > 1 else 0.9 * took))
