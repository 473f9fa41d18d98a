"""Deletes the old etcd data at the end of a replacement. The wipe keeps that data if the failure's cause is unknown."""

from temporalio import activity

from replace_etcd.cluster import POD, CommandResult, Object
from replace_etcd.errors import NotStarted, OutcomeUnknown, ReplacementError
from replace_etcd.kubernetes.pods import trial_pod
from replace_etcd.kubernetes.pods.utility_pod import CONTAINER
from replace_etcd.kubernetes.pods.wipe import (
    DELETE_OLD_DATA,
    NOT_FOUND,
    old_data_directory,
    old_data_on_volume,
    why_not_wiped,
)
from replace_etcd.kubernetes.shapes.data_directory import data_directory_in_container
from replace_etcd.kubernetes.shapes.pod_template import NotFound
from replace_etcd.models.steps import LeftInPlace, StepInput
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.record.fence import fenced
from replace_etcd.step import MONTH, step
from replace_etcd.toolbox import Toolbox

ATTEMPTS = 5
DELETE_SECONDS = 60.0


class OldDataActivities:
    """The step that deletes the kept data."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools

    @step("delete the old data on {target.claim}", attempt=240, total=MONTH, waits=True)
    async def delete_old_data(self, input: StepInput) -> LeftInPlace:
        """Delete the directory with the old data.

        Idempotent: the directory is named after the removed member's id, so nothing else uses that name, and a missing
        directory counts as deleted.

        The replacement has succeeded by now. So a failure is reported as a leftover, and does not put the run on hold.
        """
        target = input.target
        if activity.info().attempt > ATTEMPTS:
            return _leftover(target, f"{ATTEMPTS} attempts to delete it did not finish")
        async with fenced(self._tools, input, changes=False) as attempt:
            await attempt.check_before_change()
            attempt.settled()
            try:
                answer = await self._delete(target)
            except ReplacementError as error:
                return _leftover(target, str(error))
        if answer.exit_code == NOT_FOUND:
            return LeftInPlace(note=f"there is no {old_data_on_volume(target)}")
        if answer.exit_code != 0:
            return _leftover(target, why_not_wiped(answer))
        return LeftInPlace(note=f"{old_data_on_volume(target)} is deleted")

    async def _delete(self, target: ReplacementTarget) -> CommandResult:
        """Delete the data from the new member's container or, if that fails, from a second Pod on the same node."""
        cluster, settings = self._tools.cluster, self._tools.settings
        pod = await cluster.get(POD, target.replica, target.user_cluster)
        if pod is None or not pod["spec"].get("nodeName"):
            raise NotStarted(f"pod {target.replica} is not on a node")
        answer = await self._delete_in_member(target, pod)
        if answer is not None and answer.exit_code == 0:
            return answer
        if target.claim_is_exclusive:
            raise NotStarted(
                "the claim is ReadWriteOncePod, so no second Pod can mount it, and the etcd container cannot delete it"
            )
        beside = target.model_copy(update={"utility_node": pod["spec"]["nodeName"]})
        await trial_pod.delete_left_over(cluster, settings, target.user_cluster)
        async with trial_pod.started(cluster, trial_pod.trial_pod(beside, settings)) as second:
            trial_pod.must_run(second)
            return await self._execute(second, CONTAINER, old_data_directory(target))

    async def _delete_in_member(self, target: ReplacementTarget, pod: Object) -> CommandResult | None:
        """Return None if the container has no shell, or if the pod's spec does not name the data directory."""
        try:
            directory = old_data_directory(target, data_directory_in_container(pod, target.container))
            return await self._execute(pod, target.container, directory)
        except (
            NotFound,
            NotStarted,
            OutcomeUnknown,
        ):  # containerd reports a missing shell without an exit code
            return None

    async def _execute(self, pod: Object, container: str, directory: str) -> CommandResult:
        metadata, command = pod["metadata"], ["/bin/sh", "-c", DELETE_OLD_DATA, "sh", directory]
        return await self._tools.cluster.execute(
            metadata["namespace"], metadata["name"], container, command, seconds=DELETE_SECONDS
        )


def _leftover(target: ReplacementTarget, why: str) -> LeftInPlace:
    left = f"the old data stays in {old_data_on_volume(target)}, and is no longer needed: {why}"
    return LeftInPlace(note=left, left=[left])
