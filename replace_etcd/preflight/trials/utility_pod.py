"""Tries the utility Pod's image and the failed member's volume in a short-lived trial Pod."""

import posixpath

from replace_etcd.kubernetes.cluster import CommandResult, ReadOnly
from replace_etcd.kubernetes.objects import NotFound, Pod
from replace_etcd.kubernetes.pods import lifecycle, trial_pod
from replace_etcd.kubernetes.pods.utility_pod import (
    CONTAINER,
    DATA,
    data_directory,
    log_directory,
    where_to_copy,
)
from replace_etcd.kubernetes.pods.volume_contents import VolumeContents, contents_command
from replace_etcd.kubernetes.pods.wipe import TOOLS
from replace_etcd.kubernetes.shapes.data_directory import data_directory_in_container, locate_data
from replace_etcd.models.errors import ReplacementError
from replace_etcd.models.plan import Check, any_refusal
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.preflight import history
from replace_etcd.preflight.facts import Manifest
from replace_etcd.preflight.pods.utility_image import IMAGE
from replace_etcd.preflight.storage.volume import ANOTHER_IMAGE
from replace_etcd.preflight.trials.volume import EXEC_SECONDS, read_contents, try_volume
from replace_etcd.steps.step import report_progress
from replace_etcd.steps.toolbox import Toolbox

FIND_TOOLS = 'for tool; do command -v "$tool" >/dev/null || echo "$tool"; done'


async def try_utility_pod(tools: Toolbox, target: ReplacementTarget, *, sees_nodes: bool) -> list[Check]:
    """Try the image and the wipe. The utility Pod repeats both, so an inconclusive trial is no reason to refuse."""
    image = target.utility_image or tools.settings.utility_image
    tried = f"{image} on {target.utility_node or target.node}"

    def is_unschedulable(pod: Pod | None) -> bool:
        return not sees_nodes and lifecycle.obstacle_of(pod).cause == "Unschedulable"

    report_progress(f"trying the image and the wipe in pod {trial_pod.trial_pod_name(tools.settings)}")
    manifest = trial_pod.trial_pod(target, tools.settings)
    checks = []
    try:
        async with trial_pod.started(tools, manifest, is_unschedulable) as pod:
            if is_unschedulable(pod):
                why = lifecycle.obstacle_of(pod)
                evidence = f"no pod can start on {target.node}, which may be cordoned or off: {why}"
                checks.append(Check.refuse("node", evidence, "ask the owner of the cluster about that node"))
            else:
                checks.append(await check_image(tools, target, pod))
                if not any_refusal(checks) and trial_pod.can_mount_volume(target):
                    trial = await try_volume(tools.cluster, target, pod, trial_pod.RUN)
                    checks += trial.checks
                    checks += history.announce(target, has_room=trial.has_room_to_defragment)
    except ReplacementError as error:
        again = "the utility Pod repeats it before the member is removed"
        evidence = f"the trial of {tried} has no result: {error}; {again}"
        checks.append(Check.warn(IMAGE, evidence, where_to_copy(image)))
    return checks


async def check_image(tools: Toolbox, target: ReplacementTarget, pod: Pod) -> Check:
    """Judge the utility image by a Pod that has started or failed."""
    image = target.utility_image or tools.settings.utility_image
    tried = f"{image} on {target.utility_node or target.node}"
    if failure := lifecycle.failure_of(pod):
        remedy = where_to_copy(image) if failure.cause in lifecycle.NOT_PULLED else ANOTHER_IMAGE
        return Check.refuse(IMAGE, f"{tried}: {failure.description}", remedy)
    if missing := await missing_tools(tools, pod):
        return Check.refuse(IMAGE, f"{tried}: it has no {', '.join(missing)}", ANOTHER_IMAGE)
    return Check.ok(IMAGE, f"{tried} starts, and has the tools")


async def missing_tools(tools: Toolbox, pod: Pod) -> list[str]:
    """Return the programs that the image of the Pod's utility container lacks."""
    answer = await _execute(tools, pod, CONTAINER, ["/bin/sh", "-c", FIND_TOOLS, "sh", *TOOLS, "etcdctl"])
    return answer.stdout.split()


async def list_in_failed_container(tools: Toolbox, manifest: Manifest, replica: str) -> VolumeContents | None:
    """List the data directory in the failed container; None if that is not running, or has no shell tools."""
    pod = manifest.as_started(replica)
    if not pod.container(manifest.container).is_running:
        return None
    try:
        directory = data_directory_in_container(pod, manifest.container)
        data = locate_data(pod, manifest.container)
        inner = (
            data.inner_log_path and f"{directory}/{posixpath.relpath(data.inner_log_path, data.data_path)}"
        )
        answer = await _execute(tools, pod, manifest.container, contents_command(directory, directory, inner))
        return read_contents(answer, directory)
    except ReplacementError, NotFound:  # the caller reports that the files are not listed
        return None


async def list_in_trial_pod(tools: Toolbox, target: ReplacementTarget) -> VolumeContents:
    """List the volume in a trial Pod that mounts it."""
    async with trial_pod.started(tools, trial_pod.trial_pod(target, tools.settings)) as pod:
        trial_pod.must_run(pod)
        return await list_volume(tools, target, pod)


async def list_volume(tools: Toolbox, target: ReplacementTarget, pod: Pod) -> VolumeContents:
    """List the volume that this Pod of ours mounts."""
    command = contents_command(DATA, data_directory(target), log_directory(target))
    return read_contents(await _execute(tools, pod, CONTAINER, command), DATA)


async def _execute(tools: Toolbox, pod: Pod, container: str, command: list[str]) -> CommandResult:
    return await tools.cluster.execute(
        pod.namespace, pod.name, container, ReadOnly(command), seconds=EXEC_SECONDS
    )
