"""Guards the stop of a failed member's pod, which can set off scripts that no rollback can take back.

A running container runs its preStop hook, which may remove the member, delete the data, or leave a file for which the
next start deletes the data. And a start script that had been quiet runs again in the next pod. The guard does not try
to understand such scripts. It compares the data with the survivors' data *before* the stop, and the record notes what
the stop has set off, so that `failed_pod_release.py` can keep the next pod from starting.

A container in a crash loop runs no hook during its back-off, and has run its start script many times already. So that
pod is stopped during a back-off, and needs no comparison.
"""

import re
from contextlib import suppress
from datetime import datetime, timedelta

from replace_etcd.diagnosis.advice.whose_data import remedy_to_give_up
from replace_etcd.etcd.equality import compare_pods
from replace_etcd.etcd.histories import Comparison, Relation
from replace_etcd.etcd.start_script import is_behind_script
from replace_etcd.etcd.survivors import LAST_PROBE_SECONDS, Survivors, pods_of_survivors
from replace_etcd.kubernetes.cluster import POD
from replace_etcd.kubernetes.edits.stateful_set import read_stateful_set
from replace_etcd.kubernetes.objects import Container, ContainerStatus, NotFound, Pod
from replace_etcd.kubernetes.pods import trial_pod
from replace_etcd.kubernetes.waits import wait_for
from replace_etcd.membership.stop_hooks import read_hooks
from replace_etcd.models import changed
from replace_etcd.models.errors import Forbidden, NotSent, NotStarted, NotYet, PreconditionFailed
from replace_etcd.models.failure import Failure
from replace_etcd.models.large_database import is_hashed_quickly
from replace_etcd.models.record import StopEffect
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.observation.planned import with_own_volume
from replace_etcd.observation.replica import now_of
from replace_etcd.observation.value import Compared
from replace_etcd.preflight import history
from replace_etcd.record.fence import Attempt
from replace_etcd.recovery.restore.only_copy import JudgedVolume, compare_with_survivors
from replace_etcd.steps.step import report_progress
from replace_etcd.steps.toolbox import Toolbox

SHORT_RUN = timedelta(seconds=30)
"""A restarted container that has run for less than this may still be in a crash loop."""
FIRST_BACK_OFF = timedelta(seconds=10)
TIME_TO_STOP = timedelta(seconds=4)
"""So much of a back-off must be left for the deletion to reach the kubelet before the next start."""
BACK_OFF_WAIT_SECONDS = 30.0
_BACK_OFF = re.compile(r"back-off (?:(\d+)m)?(\d+)s")


async def must_lose_nothing_by_stop(tools: Toolbox, attempt: Attempt, target: ReplacementTarget) -> None:
    """Raise `PreconditionFailed` if stopping the failed pods could cost data; note in the record what it sets off.

    Call this right before the stop, because a back-off ends.
    """
    effects: dict[str, StopEffect] = {}
    while found := await _next_with_script(tools, target, besides=effects):
        failed, hook = found
        effects[failed.replica] = await _judge_data(tools, failed, hook)
    if not effects:
        return
    if not target.is_removed:  # a comparison takes long enough for a member to recover
        for failed in target.each_replica:
            await Survivors(tools).must_not_have_recovered(failed, seconds=LAST_PROBE_SECONDS)
    await attempt.take_if_deferred()
    await attempt.write_down(stop_effects=attempt.record.stop_effects | effects)


async def must_lose_nothing_by_hook(tools: Toolbox, target: ReplacementTarget) -> None:
    """For a pod that is deleted only after the removal, and whose hook could then delete data that is to be kept."""
    failed, hook = await _next_with_script(tools, target, besides={}) or (target, "")
    if hook:
        await _judge_data(tools, failed, hook)


async def _next_with_script(
    tools: Toolbox, target: ReplacementTarget, *, besides: dict[str, StopEffect]
) -> tuple[ReplacementTarget, str] | None:
    """Return a failed member whose stop would now set off a script, and what its harmful hook does, if it has one."""
    for failed in target.each_replica:
        if failed.replica in besides or not failed.node_ready:
            continue
        pod = await tools.cluster.get(POD, failed.replica, failed.user_cluster)
        if pod is None or pod.uid != failed.pod_uid or pod.is_terminating:
            continue
        if hook := await _harmful_hook(tools, failed, pod):
            return failed, hook
        if _restarts_script(failed, pod, now_of(tools.cluster)):
            return failed, ""
    return None


async def _harmful_hook(tools: Toolbox, target: ReplacementTarget, pod: Pod) -> str:
    """Return what a hook does that the stop would run, unless the hook is known to be harmless."""
    hooked = [container.name for container in pod.all_containers if container.pre_stop]

    def may_run_hook(found: Pod | None) -> bool:
        return found is not None and any(
            _may_run(found.container(name), now_of(tools.cluster)) for name in hooked
        )

    if not may_run_hook(pod):
        return ""
    hooks = (await read_hooks(tools, target, await read_stateful_set(tools, target), pod)).removing_hooks
    if hooks and any(_is_crashing(pod.container(name), now_of(tools.cluster)) for name in hooked):
        with suppress(NotYet):
            place, until = (
                (POD, pod.name, pod.namespace),
                f"{pod.name} is in a back-off, where it runs no hook",
            )
            await wait_for(tools, place, lambda found: not may_run_hook(found), until, BACK_OFF_WAIT_SECONDS)
            return ""
    return next(iter(hooks), "")


def _may_run(status: ContainerStatus, now: datetime) -> bool:
    """Whether the container runs, or the kubelet may start it again within `TIME_TO_STOP`."""
    ended = status.last_termination.finished_at
    if status.is_running or ended is None:
        return status.is_running
    if stated := _BACK_OFF.search(status.waiting.message):
        return ended + timedelta(minutes=int(stated[1] or 0), seconds=int(stated[2])) - now < TIME_TO_STOP
    if status.waiting.reason in trial_pod.START_FAILURES:
        return False
    # The first restart follows at once.
    return not status.restarts or ended + FIRST_BACK_OFF - now < TIME_TO_STOP


def _is_crashing(status: ContainerStatus, now: datetime) -> bool:
    if not status.is_running:
        return True
    return bool(status.restarts) and now - (status.running_since or now) < SHORT_RUN


def _restarts_script(target: ReplacementTarget, pod: Pod, now: datetime) -> bool:
    """Whether the next pod would run a start script that the kubelet does not keep running anyway."""
    etcd = pod.find_container(target.container)
    has_script = target.has_start_scripts or is_behind_script(etcd)
    has_init = any(_shares_volume(each, etcd, pod) for each in pod.init_containers)
    return (has_script or has_init) and not _is_crashing(pod.container(target.container), now)


def _shares_volume(container: Container, etcd: Container, pod: Pod) -> bool:
    lasting = {volume.name for volume in pod.volumes if volume.claim_name or volume.is_host_path}
    return bool(lasting & {mount.name for mount in container.mounts} & {mount.name for mount in etcd.mounts})


async def _judge_data(tools: Toolbox, target: ReplacementTarget, hook: str) -> StopEffect:
    """Refuse if the volume has writes that the survivors lack; with a `hook`, unless the opposite is proved.

    Without a hook the stop itself deletes nothing, and the wipe keeps what is not proved.
    """
    if target.source:
        return StopEffect.HOOK if hook else StopEffect.START_SCRIPT
    if not hook and target.is_removed:  # no rollback starts a pod without a member
        return StopEffect.START_SCRIPT
    found = await _compare(tools, target)
    comparison = found.comparison
    history.must_not_be_only_copy(target, Compared(comparison, *found.descriptions))
    is_proved = comparison.is_one_history and not comparison.has_more(target.replica)
    if not hook:
        return (
            StopEffect.START_SCRIPT
            if is_proved or not found.has_remains
            else StopEffect.SCRIPT_ON_UNPROVED_DATA
        )
    if found.has_remains and (
        objection := await _objection_to_loss(tools, target, comparison, is_proved=is_proved)
    ):
        cause = f"{target.replica} is not stopped, because its preStop hook {hook}"
        raise PreconditionFailed(Failure.of(cause, objection))
    return StopEffect.HOOK


async def _objection_to_loss(
    tools: Toolbox, target: ReplacementTarget, comparison: Comparison, *, is_proved: bool
) -> Failure | None:
    """Return why the old data is still needed. The survivors of a large database are not compared in full so far."""
    if not is_proved:
        cause = f"that hook could delete data that the survivors are not proved to have ({comparison.why})"
        return Failure(cause=cause, remedies=[remedy_to_give_up(target.survivors[0].pod)])
    if is_hashed_quickly(target.database_bytes):
        return None
    return history.objection_to_deletion(target, await compare_pods(tools, target, pods_of_survivors(target)))


async def _compare(tools: Toolbox, target: ReplacementTarget) -> JudgedVolume:
    """Compare the volume with the survivors in a trial Pod, beside the member's own pod."""
    report_progress(f"comparing the data of {target.replica} with the survivors' data before its stop")
    await trial_pod.delete_left_over(tools, trial_pod.trial_pod_name(tools.settings), target.user_cluster)
    try:
        is_other = any(other.replica == target.replica for other in target.other_members)
        own = await with_own_volume(tools, target) if is_other else target
        own = changed(own, volume_to_leave="", utility_node="")  # unlike the utility Pod of a move
        if not trial_pod.can_mount_volume(own):
            return _unknown(f"no second pod can mount {own.data_volume}")
        async with trial_pod.started(tools, trial_pod.trial_pod(own, tools.settings)) as pod:
            trial_pod.must_run(pod)
            return await compare_with_survivors(tools, own, pod)
    except NotSent:
        raise
    except (NotFound, NotYet, NotStarted, Forbidden) as error:
        return _unknown(str(error))


def _unknown(why: str) -> JudgedVolume:
    return JudgedVolume(Comparison(Relation.UNKNOWN, why), [])
