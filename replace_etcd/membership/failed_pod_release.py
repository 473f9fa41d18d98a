"""Decides whether a rollback may let the failed member's pod start again, after `failed_pod_stop.py` has let it stop.

What a preStop hook has left on the volume is not known, even if the hook has failed. And a start script may delete the
data, above all that of a member that is not listed. So the pod stays stopped after a hook, on unproved data, and unless
etcd is seen to list the member. The record then stays for the next `start`.

An etcd without a quorum lists nothing, and needs the member. There the pod starts if no hook has run: this run has
removed nothing, and has compared the data.
"""

from contextlib import suppress
from functools import partial

from replace_etcd.diagnosis.evidence.unfinished_run import remedy_to_continue
from replace_etcd.etcd.command_results import answer_of
from replace_etcd.etcd.etcdctl import belongs_to
from replace_etcd.etcd.removal import is_listed
from replace_etcd.etcd.serving import read_serving
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.kubernetes.cluster import POD, STATEFUL_SET
from replace_etcd.kubernetes.deletion import why_deleted
from replace_etcd.kubernetes.edits.stopped_pod import STOP_SECONDS, has_finalizer, is_kept_stopped
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.pods.new_pod import new_pod
from replace_etcd.kubernetes.waits import wait_for
from replace_etcd.membership.stop_hooks import read_hooks
from replace_etcd.models.errors import NotYet
from replace_etcd.models.failure import Failure
from replace_etcd.models.record import StopEffect
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.record.fence import Attempt
from replace_etcd.steps.toolbox import Toolbox


async def why_kept_stopped(tools: Toolbox, attempt: Attempt, target: ReplacementTarget) -> dict[str, Failure]:
    """Return, by replica, why the failed pods must not start again."""
    await attempt.take_if_deferred()
    if attempt.namespace_is_gone:
        return {}
    effects = attempt.record.stop_effects
    found = {
        failed.replica: await _why_not_started(tools, failed, effects.get(failed.replica))
        for failed in target.each_replica
    }
    kept = {replica: why for replica, why in found.items() if why}
    if kept and await why_deleted(tools, target.user_cluster, target.stateful_set, target.stateful_set_uid):
        return {}
    return kept


async def _why_not_started(
    tools: Toolbox, target: ReplacementTarget, effect: StopEffect | None
) -> Failure | None:
    pod = await tools.cluster.get(POD, target.replica, target.user_cluster)
    if not _is_kept_from_starting(target, pod):
        return None
    # A container can start just before the deletion, and then runs its hook although the record does not say so.
    if effect is None and (target.is_removed or not await _has_harmful_hook(tools, target, pod)):
        return None
    is_settled = effect is StopEffect.START_SCRIPT or await _hook_has_ended(tools, target)
    has_member = await _has_member(tools, target) if is_settled else None
    if effect in (None, StopEffect.START_SCRIPT) and has_member:
        return None
    if effect is StopEffect.START_SCRIPT and has_member is None and await _has_lost_quorum(tools, target):
        return None
    replica = target.replica
    member = {
        True: f"etcd still lists the member of {replica}",
        False: f"etcd no longer lists the member of {replica}",
        None: f"it is not known whether etcd still lists the member of {replica}",
    }[has_member]
    if effect is StopEffect.SCRIPT_ON_UNPROVED_DATA:
        member = f"{replica} has a start script, and data that the survivors are not proved to have; {member}"
    elif effect is not StopEffect.START_SCRIPT:
        member = f"the stop of {replica} {'has' if effect else 'may have'} run its preStop hook, and {member}"
    how = "a finalizer" if target.procedure.keeps_pod_stopped else f"the cordon of {target.node}"
    stays = f"{how} keeps {replica} stopped, because its next start may delete its data"
    return Failure.of(member, stays).with_remedies(remedy_to_continue(target.user_cluster, replica, None))


def _is_kept_from_starting(target: ReplacementTarget, pod: Pod | None) -> bool:
    """Whether the pod was stopped, and no successor has reached a node."""
    if target.procedure.keeps_pod_stopped:
        return pod is not None and pod.is_terminating and has_finalizer(pod)
    return pod is None or pod.is_terminating or not pod.node_name


async def _has_harmful_hook(tools: Toolbox, target: ReplacementTarget, pod: Pod | None) -> bool:
    """Judge the stopped pod. After an eviction that pod is gone, so its successor or the template stands for it."""
    stateful_set = await tools.cluster.get(STATEFUL_SET, target.stateful_set, target.user_cluster)
    if stateful_set is None:
        return False
    pod = pod or new_pod(stateful_set, target.replica)
    return bool((await read_hooks(tools, target, stateful_set, pod)).removing_hooks)


async def _has_lost_quorum(tools: Toolbox, target: ReplacementTarget) -> bool:
    """Whether a member answers, and none follows a leader. Silence alone may be the worker's own network."""
    serving = await read_serving(tools, target)
    return bool(serving.health.statuses) and not serving.pods


async def _hook_has_ended(tools: Toolbox, target: ReplacementTarget) -> bool:
    """Wait for the end of the containers, because until then the hook may still remove the member."""

    def has_stopped(pod: Pod | None) -> bool:
        return pod is None or not pod.is_terminating or is_kept_stopped(pod)

    with suppress(NotYet):
        place = (POD, target.replica, target.user_cluster)
        await wait_for(
            tools, place, has_stopped, f"the kubelet has stopped {target.replica}", STOP_SECONDS / 2
        )
        return True
    return False


async def _has_member(tools: Toolbox, target: ReplacementTarget) -> bool | None:
    """Whether etcd lists the failed member, or a member that its image has added instead; None if that is not known."""
    members = (await answer_of(partial(Survivors(tools).members_by_any, target))).value
    if members is None:
        return False if target.is_removed else None
    return is_listed(members, target.member_id) or any(belongs_to(each, target.replica) for each in members)
