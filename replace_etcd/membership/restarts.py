"""Gives pods the changed template by deleting them, and waits for their members.

A stale pod is known by its UID, so no attempt deletes a successor. A member that may serve stops only through the
guard.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field

from replace_etcd.cluster import POD, Patch
from replace_etcd.diagnosis.changes.owners import remedy_to_pause
from replace_etcd.diagnosis.evidence.hooks import has_hook
from replace_etcd.diagnosis.evidence.pod import IMAGE_REASONS
from replace_etcd.diagnosis.repair.never_formed import has_history
from replace_etcd.diagnosis.waiting import EtcdWatch, PodWatch
from replace_etcd.errors import CannotStart, ChangeReverted, Conflict, NoProgress, NotYet, PreconditionFailed
from replace_etcd.etcd.command_results import OutcomeKind
from replace_etcd.etcd.etcdctl import NOBODY, alarms_in, belongs_to
from replace_etcd.etcd.serving import Serving, read_serving
from replace_etcd.kubernetes.edits.halted_rollout import halting
from replace_etcd.kubernetes.edits.patches import guarded_delete
from replace_etcd.kubernetes.edits.stateful_set import has_other_revision, pods_of
from replace_etcd.kubernetes.held_back_pods import create_held_back_pods, held_back, must_have_claims
from replace_etcd.kubernetes.objects import Pod, StatefulSet
from replace_etcd.kubernetes.shapes import probes
from replace_etcd.kubernetes.shapes.data_directory import data_ends_with_pod
from replace_etcd.membership.refusals import Refusals
from replace_etcd.membership.restart import OTHERS_SECONDS
from replace_etcd.membership.stop_guard import prepare_stop, until_safe_to_restart_together
from replace_etcd.membership.stop_rules import Stop
from replace_etcd.models.failure import Failure
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.models.repair import Repair
from replace_etcd.models.variants import ON_DELETE
from replace_etcd.observation.replica import now_of, recent_log
from replace_etcd.observation.value import MemberEvidence
from replace_etcd.record.fence import Attempt
from replace_etcd.record.template_guard import beside, guard_stateful_set
from replace_etcd.recovery.answers import ANSWER_SECONDS, read_stateful_set
from replace_etcd.recovery.repair.plan import repair_in
from replace_etcd.runtime.backoff import pause_after
from replace_etcd.step import report_progress
from replace_etcd.toolbox import Toolbox

PAUSE_SECONDS = 1.0
"""Each look costs every member an exec."""
RESTARTS, RESTARTS_OF_SCRIPT = 3, 5
"""A new pod that fails again after this many restarts does not start with its template.

A chart's start script may exit until the pod's own name resolves, or start etcd while its own trial of etcd still has
the port. Each was seen to take three restarts.
"""
STUCK_SECONDS = 45.0
"""For this long a pod may wait for its image or its node, and a start script may take to add its member again."""
SCRIPT_SECONDS = 300.0
"""With a password for root, the start script of the first pod takes up to two minutes, and may have to start again."""


@dataclass(frozen=True)
class Look:
    """The StatefulSet, its pods and its members at one moment."""

    stateful_set: StatefulSet
    pods: dict[str, Pod]
    serving: Serving
    container: str

    @property
    def has_alarm(self) -> bool:
        """Whether a member that serves reports an alarm."""
        return any(map(alarms_in, self.serving.statuses.values()))

    def serves(self, pod: str) -> bool:
        """Whether the pod's voter follows the leader. A Ready member that denies its status counts."""
        if pod not in self.pods or self.pods[pod].is_terminating:
            return False
        is_denying = pod in self.serving.health.denied and self.pods[pod].is_ready
        return pod in self.serving.pods or is_denying

    def answers(self, pod: str) -> bool:
        """Whether the member answers clients, with or without a leader."""
        return pod in self.serving.health.statuses or pod in self.serving.health.denied

    def runs(self, pod: str) -> bool:
        """Whether etcd's container runs."""
        return pod in self.pods and self.pods[pod].container(self.container).is_running

    def is_down(self, pod: str) -> bool:
        """Whether it is proved that the member does not serve. An exec that has failed proves nothing."""
        status, silence = self.serving.health.statuses.get(pod), self.serving.health.silent.get(pod)
        has_no_leader = status is not None and status.leader_id == NOBODY
        is_silent = silence is not None and silence.kind is OutcomeKind.NOT_REACHABLE
        return not self.serves(pod) and (not self.runs(pod) or has_no_leader or is_silent)

    def is_doomed(self, pod: str) -> bool:
        """Whether an alarm makes the pod's liveness probe fail, so that the kubelet is about to stop the member."""
        container = self.pods[pod].container_spec(self.container)
        return self.has_alarm and probes.fails_during_alarm(container, probes.LIVENESS)

    def has_left(self, pod: str) -> bool:
        """Whether the quorum lists no voter for the pod."""
        listed = self.serving.listed
        return bool(listed) and not self.serves(pod) and not any(belongs_to(each, pod) for each in listed)

    def still_has(self, stale: Mapping[str, str]) -> list[str]:
        """Return the stale pods that have not been deleted."""
        staying = {name: pod.uid for name, pod in self.pods.items() if not pod.is_terminating}
        return [name for name, uid in stale.items() if staying.get(name) == uid]


async def look_at(tools: Toolbox, target: RecoveryTarget) -> Look:
    """Read the objects, and ask each member once."""
    serving = await read_serving(tools, target, seconds=ANSWER_SECONDS)
    found = await read_stateful_set(tools, target)
    pods = {pod.name: pod for pod in await pods_of(tools, found)}
    return Look(found, pods, serving, target.container)


def pods_with_change(look: Look, repair: Repair) -> list[str]:
    """Return the pods that have the repair's edits. An edit of a ConfigMap makes no new revision."""
    updated = [name for name, pod in look.pods.items() if not has_other_revision(pod, look.stateful_set)]
    if any(edit.config_map for edit in repair.edits):
        return [name for name in updated if look.pods[name].uid != repair.pod_uids.get(name)]
    return updated


def first_to_restart(look: Look, stale: Mapping[str, str], repair: Repair) -> str:
    """Return the pod that tries the template before the members restart together; empty if none has to.

    That is the pod whose absence costs least. With a hook that removes its member, only the last voter ever stops.
    """
    old = look.still_has(stale)
    if repair.hook or any(map(look.answers, pods_with_change(look, repair))):
        return ""

    def cost(pod: str) -> tuple[bool, bool, bool]:
        status = look.serving.statuses.get(pod)
        return pod in old, not look.is_down(pod), status is not None and status.leader_id == status.member_id

    first = min(
        (pod for pod in stale if pod not in repair.down and not look.has_left(pod)), key=cost, default=""
    )
    return first if any(pod != first and (look.answers(pod) or not look.is_down(pod)) for pod in old) else ""


def must_be_as_changed(stateful_set: StatefulSet, revision: str) -> None:
    """Raise `ChangeReverted` unless the StatefulSet still has this template, and starts no rollout."""
    if not _is_as_changed(stateful_set, revision):
        raise reverted(stateful_set)


def reverted(stateful_set: StatefulSet) -> ChangeReverted:
    """Return the error after which the run holds."""
    cause = f"somebody has reverted or changed the edit of StatefulSet {stateful_set.name}"
    return ChangeReverted(cause, remedies=[remedy_to_pause(stateful_set)])


def _is_as_changed(stateful_set: StatefulSet, revision: str) -> bool:
    """A rollback has no revision to insist on."""
    is_halted = stateful_set.update_strategy.json == ON_DELETE
    return not revision or (is_halted and stateful_set.update_revision == revision)


@dataclass
class Restarts:
    """The restarts of one attempt."""

    tools: Toolbox
    attempt: Attempt
    target: RecoveryTarget
    refusals: Refusals = field(default_factory=Refusals)
    _revision: str = ""
    _is_reverted: bool = False
    _stuck_since: dict[str, float] = field(default_factory=dict)
    _first: dict[str, float] = field(default_factory=dict)
    """The pods that have restarted before the others, each with the time until which the others wait for it."""

    @asynccontextmanager
    async def guarding(self, revision: str) -> AsyncIterator[None]:
        """Keep `OnDelete` while a member is missing; afterwards, raise `ChangeReverted` if that took a patch."""
        tools, target = self.tools, self.target

        def restoring(found: StatefulSet | None) -> Patch:
            operations = halting(found) if found and found.update_strategy.json != ON_DELETE else []
            self._is_reverted |= bool(operations)
            return operations

        self._revision = revision
        async with beside(guard_stateful_set(tools, self.attempt, target, restoring)):
            yield
        found = await read_stateful_set(tools, target)
        if self._is_reverted:
            raise reverted(found)
        must_be_as_changed(found, revision)

    async def restart(
        self,
        look: Look,
        stale: Mapping[str, str],
        awaited: Collection[str],
        seconds: float,
        *,
        together: bool,
    ) -> Look:
        """Pass the guard, and restart the stale pods that are down, or all `together` after a first pod."""
        await self._pass_guard(look, stale, together=together)
        if together and (first := first_to_restart(look, stale, repair_in(self.target))):
            await self._try_template(look, first, stale[first], seconds)
            await self._pass_guard(await look_at(self.tools, self.target), stale, together=together)
        return await self._until_back(stale, awaited, seconds, together=together)

    async def restart_serving(self, pod: str, uid: str, revision: str, seconds: float) -> Look:
        """Pass the guard, delete the pod unless an earlier attempt has, and wait for its member."""
        look, stale = await look_at(self.tools, self.target), {pod: uid}
        if look.still_has(stale):
            must_be_as_changed(look.stateful_set, revision)
            await self._until_free_to_stop(pod)
            must_be_as_changed(await read_stateful_set(self.tools, self.target), revision)
        async with self.guarding(revision):
            if look.still_has(stale):
                await self._delete_pod(look.pods[pod])
            return await self.until_back(stale, [pod], seconds)

    async def until_back(self, stale: Mapping[str, str], awaited: Collection[str], seconds: float) -> Look:
        """Delete the stale pods that are down, and return once waiting helps none of the awaited pods."""
        return await self._until_back(stale, awaited, seconds, together=False)

    async def _until_back(
        self, stale: Mapping[str, str], awaited: Collection[str], seconds: float, *, together: bool
    ) -> Look:
        """During an alarm, a pod whose member has left is not restarted.

        Its start script would find no healthy peer, and several such pods would form an empty cluster.
        """
        began, watch = time.monotonic(), EtcdWatch(self.tools, self.target)
        deadline = began + seconds + self.tools.seconds_to_read(self.target.user_cluster)
        while True:
            look = await look_at(self.tools, self.target)
            left = [pod for pod in look.still_has(stale) if look.has_alarm and look.has_left(pod)]
            stale = {pod: uid for pod, uid in stale.items() if pod not in left}
            awaited = [pod for pod in awaited if pod not in left]
            is_reverted = self._is_reverted or not _is_as_changed(look.stateful_set, self._revision)
            staying = (
                []
                if is_reverted
                else await self._delete_stuck(look, await self._due(look, stale), together=together)
            )
            await self._create_held_back(look, stale)
            old = [pod for pod in stale if pod in look.pods and look.pods[pod].uid == stale[pod]]
            missing = [pod for pod in stale if pod not in look.pods or (pod in old and pod not in staying)]
            starting = [
                pod
                for pod in awaited
                if not (look.serves(pod) or (pod not in old and self._is_stuck(look, pod)))
            ]
            # The kubelet would run the hook of such a pod later, while the run counts on its vote.
            unsettled = [pod for pod in staying if not look.serves(pod) or (together and look.is_doomed(pod))]
            waiting = [*dict.fromkeys([*missing, *starting, *unsettled])]
            waiting = [pod for pod in waiting if not self.target.member(pod).lost_node]
            if is_reverted:
                waiting = [pod for pod in waiting if pod not in look.still_has(stale)]
            new = [pod for pod in waiting if pod not in old]
            await self.refusals.observe(self.tools, look.stateful_set, look.pods, new)
            refused = self.refusals.lasting
            if refused and len({*refused, *self.target.pods_known_down}) > (self.target.voters - 1) // 2:
                waiting = [pod for pod in waiting if pod in missing]  # the others wait for a quorum in vain
            waiting = [pod for pod in waiting if pod not in refused]
            if not waiting or time.monotonic() > deadline:
                return look
            report_progress(await watch.describe(f"waiting for {', '.join(waiting)}"))
            await asyncio.sleep(max(PAUSE_SECONDS, pause_after(time.monotonic() - began)))

    async def until_ready(self, seconds: float) -> None:
        """Wait a limited time until each serving member is Ready, and so keeps its name in the Service.

        A restarted member that has lost its leader again is awaited too, or an election would be diagnosed as a fault.
        """
        began, served = time.monotonic(), repair_in(self.target).served
        watch = EtcdWatch(self.tools, self.target)
        while time.monotonic() - began < seconds:
            look = await look_at(self.tools, self.target)
            unready = [name for name, pod in look.pods.items() if look.serves(name) and not pod.is_ready]
            unready += [name for name in served if look.answers(name) and look.is_down(name)]
            if not unready or look.has_alarm:
                return
            report_progress(await watch.describe(f"waiting until {', '.join(unready)} is Ready"))
            await asyncio.sleep(max(PAUSE_SECONDS, pause_after(time.monotonic() - began)))

    @property
    def _stop(self) -> Stop:
        return Stop.NEW_MEMBER if repair_in(self.target).hook else Stop.NEW_POD

    async def _pass_guard(self, look: Look, stale: Mapping[str, str], *, together: bool) -> None:
        due = [pod for pod in look.still_has(stale) if together or look.is_down(pod)]
        due = [pod for pod in due if look.serves(pod) or pod not in self.target.pods_known_down]
        await until_safe_to_restart_together(self.tools, self.target, due, self._stop, look.serving)

    async def _try_template(self, look: Look, pod: str, uid: str, seconds: float) -> None:
        """Restart one pod, and raise `CannotStart` unless its member runs with the template."""
        tools, target = self.tools, self.target
        must_be_as_changed(await read_stateful_set(tools, target), self._revision)
        if look.still_has({pod: uid}):
            await self._delete_pod(look.pods[pod])
        began, watch = time.monotonic(), EtcdWatch(tools, target)
        while time.monotonic() - began < seconds + tools.seconds_to_read(target.user_cluster):
            report_progress(await watch.describe(f"waiting until {pod} runs with the pod template"))
            await asyncio.sleep(max(PAUSE_SECONDS, pause_after(time.monotonic() - began)))
            look = await look_at(tools, target)
            await self._create_held_back(look, [pod])
            if pod in look.pods and look.pods[pod].uid == uid:
                continue
            if await self._has_proved_template(look, pod):
                return
            await self.refusals.observe(tools, look.stateful_set, look.pods, [pod])
            if self.refusals.lasting or self._is_stuck(look, pod):
                break
        why = self.refusals.lasting.get(pod) or await PodWatch(tools, target).failure(pod, at_once=True)
        cause = f"{pod} does not run with the pod template, so no other member was stopped"
        raise CannotStart(Failure.of(cause, why or ""))

    async def _has_proved_template(self, look: Look, pod: str) -> bool:
        """A member that has no quorum to join, or whose peers trust a former authority, can only keep running."""
        if not look.runs(pod):
            return False
        repair = repair_in(self.target)
        can_join = look.serving.pods and (repair.edits or repair.space)
        if look.serves(pod) or can_join:
            return look.serves(pod)
        started = look.pods[pod].container(look.container).running_since
        age = (now_of(self.tools.cluster) - started).total_seconds() if started else 0.0
        return age > STUCK_SECONDS or await self._has_log(look, pod)

    async def _until_free_to_stop(self, pod: str) -> None:
        """Pass the guard, and move the leadership away; `NoProgress` if the guard refuses."""
        tools, target = self.tools, self.target
        seconds = OTHERS_SECONDS + (SCRIPT_SECONDS if target.has_start_scripts else STUCK_SECONDS)
        try:
            await prepare_stop(tools, self.attempt, target, pod, self._stop, seconds=seconds)
        except NotYet as error:
            raise NoProgress(error.failure) from error

    async def _delete_pod(self, pod: Pod) -> None:
        """Delete a pod whose successor will find the same data."""
        if data_ends_with_pod(pod, self.target.container) and not repair_in(self.target).has_no_data:
            raise PreconditionFailed(f"pod {pod.name} is not deleted, because its data would be, too")
        await must_have_claims(self.tools, pod)
        with suppress(Conflict):  # the name belongs to its successor by now
            await guarded_delete(self.tools, self.attempt, POD, pod)

    async def _due(self, look: Look, stale: Mapping[str, str]) -> list[str]:
        """Return the stale pods whose turn it is.

        Members without data found a new, empty cluster if a majority of them starts while no member with data answers.
        So without a quorum, the members that are seen to have their logs restart first, and the others once those run.
        """
        pods, minority = look.still_has(stale), self.target.voters // 2
        if look.serving.pods or len(pods) <= minority:
            return pods
        with_log = [pod for pod in stale if await self._has_log(look, pod)]
        first = [pod for pod in pods if pod in with_log]
        if first and len(pods) - len(first) > minority and not self._first:
            self._first = dict.fromkeys(first, time.monotonic() + STUCK_SECONDS)
            return first
        is_early = any(
            (pod in pods or pod not in with_log) and time.monotonic() < end
            for pod, end in self._first.items()
        )
        return [] if is_early else pods

    async def _delete_stuck(self, look: Look, pods: Collection[str], *, together: bool) -> list[str]:
        """Return the pods that stay for now.

        A preStop hook could remove the member or mark its data, but the kubelet runs none in a container that has
        ended, and etcd refuses to remove its only voter.
        """
        is_last_voter = together and len(look.serving.listed) == 1
        has_harmful_hook = bool(repair_in(self.target).hook) and not is_last_voter
        staying = []
        for pod in pods:
            would_run_hook = has_harmful_hook and has_hook(look.pods[pod]) and look.runs(pod)
            if would_run_hook or not (together or look.is_down(pod)):
                staying.append(pod)
            else:
                await self._delete_pod(look.pods[pod])
        return staying

    async def _create_held_back(self, look: Look, deleted: Collection[str]) -> None:
        """Create the pods that OrderedReady holds back: those that this run has deleted, and others if that is safe.

        A voter that has lost its log could elect a member that lacks writes. So without a quorum, a pod that was
        missing before the run starts only beside members that are seen to have their logs.
        """
        waiting = held_back(look.stateful_set, look.pods)
        is_safe = bool(look.serving.pods) or bool(waiting.keys() - {*deleted} and await self._have_logs(look))
        among = [pod for pod in waiting if pod in deleted or is_safe]
        namespace, name = self.target.user_cluster, self.target.stateful_set
        revisions = dict.fromkeys(among, self._revision)
        await create_held_back_pods(
            self.tools, self.attempt, namespace, name, among=among, revisions=revisions
        )

    async def _have_logs(self, look: Look) -> bool:
        return all([await self._has_log(look, name) for name in look.pods])

    async def _has_log(self, look: Look, name: str) -> bool:
        if not look.runs(name) or look.pods[name].is_terminating:
            return False
        member = MemberEvidence(name, look.container, look.pods[name])
        return has_history((await recent_log(self.tools.cluster, self.target.user_cluster, member)).current)

    def _is_stuck(self, look: Look, name: str) -> bool:
        """Whether waiting does not help a new pod: it crashes, lacks its image or a node, or has no member."""
        pod = look.pods.get(name)
        statuses = pod.all_statuses if pod else []
        waits = (
            look.has_left(name)
            or (pod is not None and not pod.node_name)
            or any(status.waiting.reason in IMAGE_REASONS for status in statuses)
        )
        if not waits:
            self._stuck_since.pop(name, None)
            ended = [status for status in statuses if not status.is_running]
            limit = RESTARTS_OF_SCRIPT if self.target.has_start_scripts else RESTARTS
            return any(status.restarts >= limit for status in ended)
        is_final = look.has_left(name) and not self.target.has_start_scripts
        return (
            is_final
            or time.monotonic() - self._stuck_since.setdefault(name, time.monotonic()) > STUCK_SECONDS
        )
