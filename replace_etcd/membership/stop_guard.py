"""The one guard before a serving member stops, in a step or in a rollback.

It has three rules: the other voters keep the quorum, the member can start again, and neither its preStop hook nor its
start script harms data. A caller decides only what follows a refusal: a wait, a hold, or an end with the voter running.
The approved stop of all members is the only stop that does not pass here. A defragmentation counts as a stop.
"""

import asyncio
import time
from collections.abc import Mapping
from datetime import datetime, timedelta
from enum import Enum, auto
from functools import partial

from replace_etcd.cluster import POD, STATEFUL_SET, Object
from replace_etcd.diagnosis.etcd_log import is_etcd_log
from replace_etcd.diagnosis.hooks import why_hook_may_remove
from replace_etcd.diagnosis.safe_start import way_to_turn_off
from replace_etcd.errors import CannotStart, NotYet, PreconditionFailed
from replace_etcd.etcd.administration import administer
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.etcd.command_results import answer_of, error_message
from replace_etcd.etcd.etcdctl import alarms_in, belongs_to
from replace_etcd.etcd.health import unplanned_members
from replace_etcd.etcd.quorum import quorum
from replace_etcd.etcd.serving import Serving, container_runs, learner_pods_of, read_serving
from replace_etcd.kubernetes.deletion import why_deleted
from replace_etcd.kubernetes.edits.patches import ChangePermit
from replace_etcd.kubernetes.edits.stateful_set import has_other_revision, pods_of
from replace_etcd.kubernetes.pods.new_pod import all_containers
from replace_etcd.kubernetes.pods.utility_pod import statuses_of
from replace_etcd.kubernetes.shapes.disaster_recovery import DELETES, VARIABLE, may_be_on
from replace_etcd.kubernetes.shapes.known_shapes import FINAL_START, RECOVERY_MARKER
from replace_etcd.kubernetes.shapes.pod_template import container_in, is_ready
from replace_etcd.membership.recovery_marker import has_marker
from replace_etcd.models.failure import Failure
from replace_etcd.models.recovery import Target
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.models.way_out import WayOut
from replace_etcd.observation.files import read_hook
from replace_etcd.observation.observe import read_objects
from replace_etcd.observation.replica import now_of, recent_log
from replace_etcd.observation.value import MemberEvidence
from replace_etcd.preflight.stages.hand_over import why_own_pod_cannot_start
from replace_etcd.recovery.answers import read_stateful_set
from replace_etcd.recovery.procedures.logins import OwnLogins
from replace_etcd.recovery.volumes.root_password import Login
from replace_etcd.runs.situations import way_to_diagnose
from replace_etcd.runtime.backoff import pause_after
from replace_etcd.step import report_progress
from replace_etcd.toolbox import Toolbox

OBSTACLE_SECONDS = 10.0
"""For this long an obstacle may go away by itself, such as a webhook that restarts."""
FRESH_SECONDS = 2.0
"""If the trials take longer, the other voters are asked again."""
START_SCRIPT = timedelta(minutes=2)
"""For this long after its start, a script whose log does not tell may still stop its etcd again."""
CACHED_NAME = timedelta(seconds=35)
"""For this long the DNS may answer with the address of a pod's predecessor. CoreDNS caches for 30 s by default."""


class Stop(Enum):
    """How the member stops, and so where it has to start again."""

    HAND_OVER = auto()
    """The learner Pod is deleted, and the StatefulSet creates the member's own pod."""
    NEW_POD = auto()
    """The member's pod is deleted, and created again."""
    NEW_MEMBER = auto()
    """The same, and the caller adds the member again if its preStop hook removes it."""
    SAME_POD = auto()
    """etcd's container stops, and starts again in the same pod."""
    REMOVAL = auto()
    """The member moves. The trial of its new volume has shown that its successor can start."""
    DEFRAGMENTATION = auto()
    """The member answers nobody for a while. The caller has judged that its container keeps running."""


async def prepare_stop(
    tools: Toolbox, permit: ChangePermit, target: Target, replica: str, stop: Stop, *, seconds: float = 0
) -> str:
    """Pass `until_safe_to_stop`, and move the leadership away. Idempotent: a follower is left as it is.

    Returns the error of a transfer after which the member still leads. A member that exits may stop regardless: that
    costs an election, and a refusal would leave an etcd with a lost password without its repair.
    """
    serving = await until_safe_to_stop(tools, target, replica, stop, seconds=seconds)
    if not (successor := successor_of(replica, serving)):
        return ""
    etcd = EtcdClient(tools, learner_pods=await learner_pods_of(tools, target))
    moved = await answer_of(partial(administer, etcd, permit, target, replica, ["move-leader", successor]))
    if moved.value and not moved.value.exit_code:
        return ""
    # The transfer may have failed because the successor has.
    serving = await until_safe_to_stop(tools, target, replica, stop, seconds=seconds)
    said = error_message(moved.value.stderr) if moved.value else moved.error
    return f"etcdctl move-leader failed: {said}" if successor_of(replica, serving) else ""


def successor_of(replica: str, serving: Serving) -> str:
    """Return the ID of the voter that has applied most; empty if the replica does not lead, or is the only voter."""
    others = serving.statuses
    own = others.pop(replica, None)
    if not (own and others and own.leader_id == own.member_id):
        return ""
    return max(others.values(), key=lambda status: status.raft_applied_index).member_id


async def until_safe_to_stop(
    tools: Toolbox, target: Target, replica: str, stop: Stop, *, seconds: float = 0
) -> Serving:
    """Return who serves, once the member may stop.

    Raises `NotYet` if the other voters still need the member after `seconds`, and `CannotStart` if an obstacle to its
    next start lasts.
    """
    began, obstructed_since, has_passed_trials = time.monotonic(), None, False
    while True:
        serving = await read_serving(tools, target)
        asked_at = time.monotonic()
        objection = await _why_needed(tools, target, replica, stop, serving)
        objection = objection or await _why_unproved(tools, target, replica, stop, serving)
        if objection := objection or await _why_too_early(tools, target, replica, stop):
            if await why_deleted(tools, target.user_cluster, target.stateful_set, target.stateful_set_uid):
                return serving  # our finalizer must not keep an etcd that its owner deletes
            has_passed_trials = False
            if asked_at - began >= seconds:
                raise NotYet(objection)
        elif not has_passed_trials and (
            objection := await _why_harmful(tools, target, replica, stop, serving)
        ):
            obstructed_since = obstructed_since or asked_at
            if time.monotonic() - obstructed_since >= OBSTACLE_SECONDS:
                raise CannotStart(objection)
        elif has_passed_trials or time.monotonic() - asked_at < FRESH_SECONDS:
            return serving
        else:
            has_passed_trials = True
            continue
        report_progress(objection)
        await asyncio.sleep(pause_after(time.monotonic() - began))


async def _why_needed(
    tools: Toolbox, target: Target, replica: str, stop: Stop, serving: Serving
) -> Failure | None:
    """Every other voter has to serve, except those that the plan knew to be down; and those that serve are a quorum.

    One or two members have no quorum without any of them. Their plan states the pause, as for a stop of all members.
    So does the plan of a defragmentation beside a failed member, which cannot be replaced during the alarm.
    """
    if (own := serving.health.statuses.get(replica)) and own.learner:
        return None
    if isinstance(target, ReplacementTarget) and (strangers := unplanned_members(serving.health, target)):
        raise PreconditionFailed(Failure.of(*strangers))
    pods = {each["metadata"]["name"]: each for each in await tools.cluster.find(POD, target.user_cluster)}
    others = await _settled(tools, target, serving, pods) - {replica}
    size = len(serving.listed) or target.voters
    spared = {replica, *target.pods_known_down} - others
    if serving.listed:
        spared = {pod for pod in spared if _votes(serving, pod)}
    may_pause = target.voters <= 2 or stop is Stop.DEFRAGMENTATION
    needed = max(size - len(spared), 0 if may_pause else quorum(size))
    if len(others) >= needed:
        return None
    absent = [pod for pod in target.member_pods if pod not in {*others, replica}]
    states = [f"{pod} {'still starts' if pod in serving.pods else serving.why_not(pod)}" for pod in absent]
    cause = f"{replica} is not stopped, because only {len(others)} of {needed} needed voters serve beside it"
    return Failure(cause=cause, findings=states, remedies=[way_to_diagnose(target.user_cluster)])


async def _why_unproved(
    tools: Toolbox, target: Target, replica: str, stop: Stop, serving: Serving
) -> Failure | None:
    """As in a rolling update, a repair gives a Ready pod no template with which the others do not become Ready.

    A member may serve for many minutes before a probe that can never succeed ends its container.
    """
    if stop not in (Stop.NEW_POD, Stop.NEW_MEMBER) or isinstance(target, ReplacementTarget):
        return None
    stateful_set = await read_stateful_set(tools, target)
    pods = {pod["metadata"]["name"]: pod for pod in await pods_of(tools, stateful_set)}
    ahead = [
        name for name in pods if name in serving.pods and not has_other_revision(pods[name], stateful_set)
    ]
    if not (ahead and is_ready(pods.get(replica))) or any(is_ready(pods[name]) for name in ahead):
        return None
    cause = f"{replica} is not stopped, because no pod has become Ready with the pod template"
    findings = [f"{name} serves with that template, but is not Ready" for name in ahead]
    return Failure(cause=cause, findings=[*findings], remedies=[way_to_diagnose(target.user_cluster)])


async def _why_too_early(tools: Toolbox, target: Target, replica: str, stop: Stop) -> Failure | None:
    """A start script asks the peers by their names. So for the script, a new pod is down although its member serves."""
    if stop not in (Stop.NEW_POD, Stop.NEW_MEMBER) or not target.has_start_scripts:
        return None
    stateful_set = await tools.cluster.get(STATEFUL_SET, target.stateful_set, target.user_cluster)
    if not (
        stateful_set and may_be_on(container_in(stateful_set["spec"]["template"]["spec"], target.container))
    ):
        return None
    new = [
        pod["metadata"]["name"]
        for pod in await pods_of(tools, stateful_set)
        if pod["metadata"]["name"] != replica and _has_started_within(CACHED_NAME, tools, target, pod)
    ]
    cause = f"{replica} is not stopped while the DNS may have a former address of {', '.join(new)}"
    return Failure(cause=cause, findings=[DELETES]) if new else None


def _has_started_within(period: timedelta, tools: Toolbox, target: Target, pod: Object) -> bool:
    running = (statuses_of(pod).get(target.container, {}).get("state") or {}).get("running")
    return (
        running is not None and now_of(tools.cluster) - datetime.fromisoformat(running["startedAt"]) < period
    )


def _votes(serving: Serving, pod: str) -> bool:
    return pod in serving.statuses or any(belongs_to(each, pod) for each in serving.listed)


async def _settled(tools: Toolbox, target: Target, serving: Serving, pods: Mapping[str, Object]) -> set[str]:
    """Return the pods whose voters serve, and are not about to stop. A Ready member that denies its status counts."""
    ending = {
        pod for pod in serving.statuses if pod in pods and await _is_about_to_stop(tools, target, pods[pod])
    }
    return (serving.pods - ending) | {pod for pod in serving.health.denied if is_ready(pods.get(pod))}


async def _is_about_to_stop(tools: Toolbox, target: Target, pod: Object) -> bool:
    """A start script may run etcd in the background, and stop it again. During an alarm, no pod becomes Ready."""
    if not container_runs(pod, target.container):  # the pod is held, and its member runs in a learner Pod
        return False
    if "deletionTimestamp" in pod["metadata"]:
        return True
    if not target.has_start_scripts or is_ready(pod):
        return False
    member = MemberEvidence(pod["metadata"]["name"], target.container, pod)
    log = (await recent_log(tools.cluster, target.user_cluster, member)).current
    is_only_script = bool(log.strip()) and not is_etcd_log(log)
    return FINAL_START not in log and (
        is_only_script or _has_started_within(START_SCRIPT, tools, target, pod)
    )


async def _why_harmful(
    tools: Toolbox, target: Target, replica: str, stop: Stop, serving: Serving
) -> Failure | None:
    """Return why the member could not start again, or why its stop or its start could cost data."""
    if stop in (Stop.REMOVAL, Stop.DEFRAGMENTATION):
        return None
    if stop is not Stop.SAME_POD and (failure := await why_own_pod_cannot_start(tools, target, replica)):
        return failure.prefixed(f"pod {replica} could not start")
    stateful_set = await tools.cluster.get(STATEFUL_SET, target.stateful_set, target.user_cluster)
    pod = None if stop is Stop.HAND_OVER else await tools.cluster.get(POD, replica, target.user_cluster)
    if stateful_set is None:
        return None
    spec = pod["spec"] if pod and stop is Stop.SAME_POD else stateful_set["spec"]["template"]["spec"]
    if may_be_on(container_in(spec, target.container)) and (
        why := await _why_script_deletes(tools, target, replica, serving)
    ):
        return Failure(cause=why, remedies=[way_to_turn_off(stateful_set, target.container)])
    return (
        await _why_hook_harms(tools, target, stateful_set, pod)
        if pod and stop is not Stop.NEW_MEMBER
        else None
    )


async def _why_script_deletes(tools: Toolbox, target: Target, replica: str, serving: Serving) -> str:
    """The script counts replicas, and its check fails during an alarm and with a wrong password."""
    if target.voters == 1:
        return ""
    healthy = [pod for pod, each in serving.statuses.items() if pod != replica and not alarms_in(each)]
    if len(healthy) < quorum(target.voters) or target.may_have_wrong_password:
        return DELETES
    is_marked = await has_marker(tools, target, healthy)
    return (
        f"{RECOVERY_MARKER} exists, so a pod that starts with {VARIABLE} on deletes its data"
        if is_marked
        else ""
    )


async def _why_hook_harms(
    tools: Toolbox, target: Target, stateful_set: Object, pod: Object
) -> Failure | None:
    """A hook that may remove the member is harmless only while etcd denies that to the pod."""
    name = pod["metadata"]["name"]
    hooked = [each for each in all_containers(pod["spec"]) if (each.get("lifecycle") or {}).get("preStop")]
    if not hooked:
        return None
    if target.may_have_wrong_password:
        login = (await OwnLogins(tools, target).try_own([name]))[name]
        if login in (Login.REJECTED, Login.DENIED):
            return None
    observed = await read_objects(tools, stateful_set)
    for container in hooked:
        if does := why_hook_may_remove(
            container, await read_hook(tools.cluster, observed, container, [name])
        ):
            remedy = WayOut.of("leave the pod running, and keep updateStrategy OnDelete")
            return Failure(cause=f"the preStop hook of {name} {does}", remedies=[remedy])
    return None
