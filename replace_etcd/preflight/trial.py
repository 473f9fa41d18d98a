"""Preflight: tests the utility Pod's image and the failed member's volume in a short-lived trial Pod.

A dry run creates no Pod, so it lists the volume only if the failed container is running. A real run creates the trial
Pod if a person has to approve the plan, if the image is neither the vendor's nor etcd's, or if nodes may not be
read. The step that creates the utility Pod
always repeats these checks while a rollback is possible, so an inconclusive trial is no reason to refuse.
"""

from dataclasses import replace

from replace_etcd.cluster import Object
from replace_etcd.errors import ReplacementError
from replace_etcd.etcd.survivors import container_runs
from replace_etcd.kubernetes.pods import trial_pod
from replace_etcd.kubernetes.pods.utility_pod import (
    CONTAINER,
    DATA,
    data_directory,
    log_directory,
    where_to_copy,
    why_not_ready,
)
from replace_etcd.kubernetes.pods.volume_contents import VolumeContents, contents_command, size_in_words
from replace_etcd.kubernetes.pods.wipe import TOOLS, old_data_on_volume
from replace_etcd.kubernetes.shapes.data_directory import data_directory_in_container
from replace_etcd.kubernetes.shapes.pod_template import NotFound
from replace_etcd.models.plan import Findings
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.preflight.plan import run_checks, target_of
from replace_etcd.preflight.pods.trials import admit_pods
from replace_etcd.preflight.stages import check_node
from replace_etcd.preflight.state import PreflightState
from replace_etcd.preflight.storage import volume
from replace_etcd.settings import PUBLIC_UTILITY_IMAGE
from replace_etcd.step import report_progress

IMAGE = "image of the utility Pod"
FIND_TOOLS = 'for tool; do command -v "$tool" >/dev/null || echo "$tool"; done'


async def delete_left_over_trial(state: PreflightState) -> None:
    """Delete an earlier attempt's trial Pod, which later checks would report as a foreign user of the volume."""
    if not state.request.dry_run:
        name = trial_pod.trial_pod_name(state.tools.settings)
        await trial_pod.delete_left_over(state.tools.cluster, name, state.namespace)


async def try_image_and_volume(state: PreflightState, target: ReplacementTarget) -> None:
    """Check the utility image and the files on the volume, in a trial Pod if the request allows one."""
    request = state.request
    _check_place_of_old_data(state, target)
    is_unproved = (
        target.utility_image not in ("", state.etcd_container["image"]) or not state.around.sees_nodes
    )
    tries_image = is_unproved and not (state.record or target.is_removed)
    has_node = target.node_ready or target.utility_node
    if has_node and not request.dry_run and (request.require_approval or tries_image):
        await _try_in_pod(state, target)
    else:
        check_image_on_node(state, target)
    if not target.data_volume.outlives_pod:
        return
    if request.dry_run and (contents := await _contents_in_failed_container(state)):
        state.findings.checks.append(volume.check_files(target, contents))
        # A separate log directory was not measured: the container's paths differ from the target's.
        if not target.log_path:
            state.findings.checks.append(volume.check_room(target, contents))
    if not target.volume_to_leave and all(check.name != volume.FILES for check in state.findings.checks):
        who = "a start" if request.dry_run else "the utility Pod"
        then = (
            "the wipe deletes them" if target.data_volume.follows_replica else "any such file stops the run"
        )
        evidence = f"not listed yet: {who} lists them before the member is removed, and {then}"
        report = (
            state.findings.warn if request.require_approval and not request.dry_run else state.findings.ok
        )
        report(volume.FILES, evidence)


def _check_place_of_old_data(state: PreflightState, target: ReplacementTarget) -> None:
    """Refuse to keep old data inside the data directory if the image's entrypoint could mistake it for member data."""
    by_entrypoint = not (target.joining.workflow_adds_member or state.etcd_container.get("command"))
    if target.keeps_old_data and by_entrypoint and target.data_path == "." and not target.is_removed:
        evidence = (
            f"the old data can only be kept inside the data directory ({old_data_on_volume(target)}), and the image may"
            " add no new member while that directory has files"
        )
        way_out = "repair the error in etcd's log, or move the data off the volume, then start again"
        state.findings.refuse("place for the old data", evidence, way_out)


async def _try_in_pod(state: PreflightState, target: ReplacementTarget) -> None:
    cluster, settings = state.tools.cluster, state.tools.settings
    image = target.utility_image or settings.utility_image
    tried = f"{image} on {target.utility_node or target.node}"

    def is_unschedulable(pod: Object | None) -> bool:
        return not state.around.sees_nodes and why_not_ready(pod).startswith("Unschedulable")

    report_progress(f"trying the image and the wipe in pod {trial_pod.trial_pod_name(settings)}")
    try:
        async with trial_pod.started(cluster, trial_pod.trial_pod(target, settings), is_unschedulable) as pod:
            if is_unschedulable(pod):
                evidence = (
                    f"no pod can start on {target.node}, which may be cordoned or off: {why_not_ready(pod)}"
                )
                state.findings.refuse("node", evidence, "ask the owner of the cluster about that node")
            elif failure := trial_pod.failure_of(pod):
                is_not_pulled = failure.get("reason") in trial_pod.NOT_PULLED
                way_out = where_to_copy(image) if is_not_pulled else volume.ANOTHER_IMAGE
                state.findings.refuse(IMAGE, f"{tried}: {trial_pod.why_failed(failure)}", way_out)
            elif missing := await _missing_tools(state, pod):
                state.findings.refuse(IMAGE, f"{tried}: it has no {', '.join(missing)}", volume.ANOTHER_IMAGE)
            else:
                state.findings.ok(IMAGE, f"{tried} starts, and has the tools")
                if trial_pod.can_mount_volume(target):
                    of_volume = await volume.try_volume(cluster, target, pod, trial_pod.RUN)
                    state.findings.checks += of_volume.checks
    except ReplacementError as error:
        again = "the utility Pod repeats it before the member is removed"
        evidence = f"the trial of {tried} has no result: {error}; {again}"
        state.findings.warn(IMAGE, evidence, where_to_copy(image))


async def _missing_tools(state: PreflightState, pod: Object) -> list[str]:
    command = ["/bin/sh", "-c", FIND_TOOLS, "sh", *TOOLS, "etcdctl"]
    answer = await state.tools.cluster.execute(
        state.namespace, pod["metadata"]["name"], CONTAINER, command, seconds=volume.EXEC_SECONDS
    )
    return answer.stdout.split()


async def _contents_in_failed_container(state: PreflightState) -> VolumeContents | None:
    """List the data directory in the failed container; None if that is not running, or has no shell tools."""
    pod = state.as_started(state.replica)
    if not state.node_ready or not container_runs(pod, state.container):
        return None
    try:
        directory = data_directory_in_container(pod, state.container)
        command = contents_command(directory, directory)
        answer = await state.tools.cluster.execute(
            state.namespace, state.replica, state.container, command, seconds=volume.EXEC_SECONDS
        )
        return volume.read_contents(answer, directory)
    except (ReplacementError, NotFound):  # the caller reports that the files are not listed
        return None


async def name_files_of_full_volume(state: PreflightState) -> None:
    """After a refusal because the volume is full, report which files fill the volume."""
    try:
        contents = await _contents_of_full_volume(state)
    except ReplacementError as error:
        state.findings.warn(volume.FILES, f"the files could not be listed: {error}")
        return
    if contents is None:
        is_plan = state.request.dry_run
        why = "a plan creates no Pod; a start lists them" if is_plan else "no Pod can mount the volume"
        state.findings.warn(volume.FILES, f"not listed: {why}")
    elif others := "; ".join(filter(None, map(str, (contents.deleted, contents.staying)))):
        evidence = (
            f"the volume has {size_in_words(contents.free)} of {size_in_words(contents.size)} free: {others}"
        )
        state.findings.refuse(volume.FILES, evidence, "move them off the volume, or expand its claim")
    else:
        state.findings.ok(
            volume.FILES, f"only etcd's files are on the volume of {size_in_words(contents.size)}"
        )


async def _contents_of_full_volume(state: PreflightState) -> VolumeContents | None:
    if state.request.dry_run:
        return await _contents_in_failed_container(state)
    # The refusal may have ended the preflight before it found the volume and the node: find them without reporting.
    unreported = replace(state, findings=Findings())
    if not unreported.node:
        await run_checks(unreported, check_node)
    has_data = unreported.claim or unreported.pod_volume
    if not (has_data and unreported.node and unreported.node_ready and unreported.survivors):
        return None
    target = await admit_pods(unreported, target_of(unreported))
    if not trial_pod.can_mount_volume(target):
        return await _contents_in_failed_container(state)
    cluster = state.tools.cluster
    async with trial_pod.started(cluster, trial_pod.trial_pod(target, state.tools.settings)) as pod:
        trial_pod.must_run(pod)
        command = contents_command(DATA, data_directory(target), log_directory(target))
        name = pod["metadata"]["name"]
        answer = await cluster.execute(state.namespace, name, CONTAINER, command, seconds=volume.EXEC_SECONDS)
    return volume.read_contents(answer, DATA)


def check_image_on_node(state: PreflightState, target: ReplacementTarget) -> None:
    """Warn unless the node's status lists the public utility image. Used when no trial Pod has tested the image."""
    image = target.utility_image
    if image != PUBLIC_UTILITY_IMAGE:
        return
    node, images = state.node["metadata"]["name"], (state.node.get("status") or {}).get("images") or []
    if any(image in (each.get("names") or []) for each in images):
        state.findings.ok(IMAGE, f"{image} is on {node}")
    else:
        then = "the image is pulled when the utility Pod starts"
        if state.request.dry_run:
            then = "the replacement tests the image before it changes anything"
        state.findings.warn(IMAGE, f"{node} does not list {image}; {then}", where_to_copy(image))
