"""Restarts the pods that still carry `existing`, one at a time, so that they get the template's own flag.

The StatefulSet stays `OnDelete` meanwhile, so that its controller restarts nothing. Normally only the replaced pod
carries it; a survivor does if its node rebooted during the replacement (docs/contract.md, Order, 8). After a roll-back
it is the evicted pod's successor, which normally has no node yet.
"""

import asyncio
import time
from collections.abc import Sequence

from replace_etcd.backoff import pause_after
from replace_etcd.cluster import CLAIM, NODE, POD, Object
from replace_etcd.diagnosis.waiting import PodWatch, explaining_timeout, with_way_out
from replace_etcd.errors import NotYet, PreconditionFailed
from replace_etcd.etcd.etcdctl import ENDPOINT_STATUS, MemberStatus
from replace_etcd.etcd.health import read_statuses
from replace_etcd.etcd.survivors import Survivors, output_of
from replace_etcd.etcd.template import StatefulSetTemplate
from replace_etcd.kubernetes.cordon import release_node
from replace_etcd.kubernetes.pod_template import is_ready
from replace_etcd.kubernetes.scheduling import obstacles
from replace_etcd.kubernetes.stateful_set import (
    flag_in_pod,
    flag_of,
    on_delete_stays,
    pods_of,
    read_stateful_set,
)
from replace_etcd.models.orders import Done, Left, NewMemberOrder, Order
from replace_etcd.models.plan import Pins
from replace_etcd.record.fence import Attempt, fenced
from replace_etcd.record.template_guard import guarded_edit
from replace_etcd.step import FIRST, report_progress, step
from replace_etcd.toolbox import Toolbox

RECREATED_SECONDS = 120.0
REPLACED_SECONDS = 60.0
SCHEDULABLE_SECONDS = 120.0
COSTS_NOTHING_SECONDS = 45.0


class RestartActivities:
    """Steps that restart pods."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools
        self._survivors = Survivors(tools)
        self._template = StatefulSetTemplate(tools)

    @step(attempt=300, total=1800, waits=True)
    async def restart_replaced_pod(self, order: NewMemberOrder) -> Done:
        """Delete each pod that carries `existing`, by uid, and wait for its voter; done where none carries it.

        After it nothing needs the node any more: it is given up.
        """
        pins = order.pins
        restarted = []
        async with (
            fenced(self._tools, order, defer=True) as attempt,
            guarded_edit(self._tools, attempt, pins, flag=False),
        ):
            stateful_set = await read_stateful_set(self._tools, pins)
            if flag_of(stateful_set, pins) == pins.flag.existing:
                await release_node(self._tools, attempt, pins)
                own = (
                    "the template was not edited"
                    if pins.joins_by_itself
                    else "existing is the template's own flag"
                )
                return Done(note=f"{own}: nothing to restart")
            # Or the pod would get `existing` again.
            stateful_set = await self._template.wait_until_observed(stateful_set, pins)
            pods = await pods_of(self._tools, stateful_set)
            nodes: dict[str, Object | None] = {}
            for pod in pods:
                if flag_in_pod(pod, pins) == pins.flag.existing:
                    nodes[pod["spec"].get("nodeName")] = await self._wait_for_node(pod)
                    voters = await self._wait_for_all(pins, stateful_set, pods)
                    await self._restart(attempt, pins, pod, voters)
                    restarted.append(pod["metadata"]["name"])
            await self._wait_for_all(pins, stateful_set, pods)
            await release_node(self._tools, attempt, pins, found=nodes.get(pins.node))
        return Done(note=f"restarted: {', '.join(restarted) or 'none'}")

    @step(attempt=180, waits=True, gives_back=True, priority=FIRST)
    async def replace_pod_with_wrong_flag(self, order: Order) -> Left:
        """Compensation: a pod that was re-created with `existing` is deleted, so that its successor is as before.

        One that serves again is restarted as on the way forward, and left where that would cost a voter that is needed.
        Done where the pod carries the old flag: idempotent by what the pod says.
        """
        pins = order.pins
        if pins.flag.existing == pins.flag.original:
            return Left(note="the flag was existing before")
        async with fenced(self._tools, order) as attempt:
            try:
                stateful_set = await read_stateful_set(self._tools, pins)
            except PreconditionFailed:
                return Left(note="nothing to do: the StatefulSet is not there any more")
            done = await self._replace(attempt, pins, stateful_set)
            serving = await self._template.restore_strategy(attempt, pins)
        left = [*done.left, *([on_delete_stays(serving)] if serving else [])]
        return done.model_copy(update={"left": left})

    async def _replace(self, attempt: Attempt, pins: Pins, stateful_set: Object) -> Left:
        if not _makes_pod(stateful_set, pins):
            return Left(note="nothing to do: the StatefulSet would not re-create the pod")
        pod = await self._tools.cluster.get(POD, pins.replica, pins.user_cluster)
        if pod is not None and flag_in_pod(pod, pins) != pins.flag.existing:
            return Left(note="the pod has the original flag")
        if (flag := flag_of(stateful_set, pins)) != pins.flag.original:
            why = f"{pins.replica} is not replaced: its successor would carry {flag}, which somebody else has set"
            return Left(note=why, left=[why])
        if pod is not None and await self._survivors.may_serve(pins, pod):
            return await self._restart_if_it_costs_nothing(attempt, pins, pod, stateful_set)
        if pod is not None:
            await attempt.check_before_change()
            await self._tools.cluster.delete(
                POD,
                pins.replica,
                pins.user_cluster,
                uid=pod["metadata"]["uid"],
                grace=self._tools.settings.eviction_grace_seconds,
            )
        if await self._claim_is_going(pins):
            return Left(
                note=f"no pod is made while {pins.claim} is being deleted; the next one has the original flag"
            )
        return await self._until_replaced(pins)

    async def _until_replaced(self, pins: Pins) -> Left:
        """Not without end: none is made while a lower ordinal is not Ready, nor before a dead node lets the pod go."""
        try:
            await self._tools.cluster.wait_for(
                POD,
                pins.replica,
                pins.user_cluster,
                lambda found: found is not None and flag_in_pod(found, pins) == pins.flag.original,
                seconds=REPLACED_SECONDS,
            )
        except NotYet:
            pod = await self._tools.cluster.get(POD, pins.replica, pins.user_cluster)
            if pod is not None and "deletionTimestamp" not in pod["metadata"]:
                raise
            return Left(note="the pod is not re-created yet; it will have the original flag")
        return Left(note="re-created with the original flag")

    async def _restart_if_it_costs_nothing(
        self, attempt: Attempt, pins: Pins, pod: Object, stateful_set: Object
    ) -> Left:
        """With every voter healthy, itself among them, and a node that takes it back: ours is needed no more."""
        await release_node(self._tools, attempt, pins)
        try:
            async with asyncio.timeout(COSTS_NOTHING_SECONDS):
                await self._wait_for_node(pod)
                voters = await self._wait_for_all(pins, stateful_set)
        except (TimeoutError, NotYet):
            why = (
                f"{pins.replica} runs with {pins.flag.existing} and is not restarted: not every voter is healthy, "
                "or its node is cordoned; delete the pod once all are, and see that updateStrategy is "
                f"{pins.update_strategy}"
            )
            return Left(note=why, left=[why])
        await self._restart(attempt, pins, pod, voters)
        return Left(note=f"{pins.replica} served again: restarted with the original flag")

    async def _claim_is_going(self, pins: Pins) -> bool:
        """Its volume is held by the utility Pod, which is to go after this: to wait for a pod would be for ever."""
        claim = await self._tools.cluster.get(CLAIM, pins.claim, pins.user_cluster)
        return claim is not None and "deletionTimestamp" in claim["metadata"]

    async def _restart(
        self, attempt: Attempt, pins: Pins, pod: Object, voters: dict[str, MemberStatus]
    ) -> None:
        name = pod["metadata"]["name"]
        await self._move_leadership_away(pins, attempt, name, voters)
        await attempt.check_before_change()
        await self._tools.cluster.delete(POD, name, pins.user_cluster, uid=pod["metadata"]["uid"])
        report_progress(f"waiting until pod {name} is back with {pins.flag.original}")
        async with explaining_timeout(self._tools, pins, name):
            await self._tools.cluster.wait_for(
                POD,
                name,
                pins.user_cluster,
                lambda found: is_ready(found) and flag_in_pod(found or {}, pins) == pins.flag.original,
                seconds=RECREATED_SECONDS,
                after=pod,
            )

    async def _wait_for_node(self, pod: Object) -> Object | None:
        """A pod that is deleted while its node is cordoned or tainted does not come back, and its voter is missing."""
        name, own = pod["spec"].get("nodeName"), pod["metadata"]["name"]
        if name is None:
            raise NotYet(f"pod {own} has no node yet")
        report_progress(f"waiting until {name} is schedulable: pod {own} is restarted there")
        found: list[str] = []

        def takes_pod(node: Object | None) -> bool:
            found[:] = obstacles(pod, node, None, set()) if node else []
            return not found

        try:
            return await self._tools.cluster.wait_for(
                NODE, name, None, takes_pod, seconds=SCHEDULABLE_SECONDS
            )
        except NotYet as error:
            raise NotYet(
                f"pod {own} is not restarted, because {', '.join(found)} would keep it off {name}"
            ) from error

    async def _move_leadership_away(
        self, pins: Pins, attempt: Attempt, name: str, voters: dict[str, MemberStatus]
    ) -> None:
        """A leader that ends costs an election and a gap in the writes; a leader that was asked to go does not."""
        mine = voters.get(name)
        if mine is None:
            raise NotYet(f"{name} is not among the {len(voters)} healthy voters")
        if mine.leader_id != mine.member_id:
            return
        follower = next(status for other, status in voters.items() if other != name)
        await attempt.check_before_change()
        answer = await self._survivors.run(pins, name, ["move-leader", follower.member_id])
        output_of("etcdctl move-leader", answer)
        report_progress(f"leadership moved to {follower.member_id}")

    async def _wait_for_all(
        self, pins: Pins, stateful_set: Object, pods: Sequence[Object] = ()
    ) -> dict[str, MemberStatus]:
        """All voters healthy by themselves, each by its pod: a restart is allowed only then.

        The `pods` that are known are asked first; a pod that was re-created has the same name.
        """
        began, watch = time.monotonic(), PodWatch(self._tools, pins)
        while True:
            pods = pods or await pods_of(self._tools, stateful_set)
            names = [pod["metadata"]["name"] for pod in pods]
            health = await read_statuses(
                await self._survivors.having_asked_through(pins, pins.replica, ENDPOINT_STATUS), pins, names
            )
            voters = health.healthy_voters
            if len(voters) == pins.voters and health.leader is not None:
                return voters
            pods = ()
            others = "".join(f", not {pod}" for pod in names if pod not in voters)
            found = await watch.diagnosis(next(iter(health.not_healthy), pins.replica))
            why = f": {with_way_out(found)}" if found else ""
            report_progress(f"{len(voters)} of {pins.voters} voters healthy{others}{why}")
            await asyncio.sleep(pause_after(time.monotonic() - began))


def _makes_pod(stateful_set: Object, pins: Pins) -> bool:
    """Whether the StatefulSet is not scaled below the pod's ordinal."""
    spec = stateful_set["spec"]
    first = (spec.get("ordinals") or {}).get("start", 0)
    return bool(pins.ordinal < first + spec["replicas"])
