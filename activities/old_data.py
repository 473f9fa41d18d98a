"""The last change of a replacement whose cause was unknown: delete the old data, which the wipe has kept."""

from temporalio import activity

from replace_etcd.cluster import POD, CommandResult, Object
from replace_etcd.errors import NotStarted, OutcomeUnknown, ReplacementError
from replace_etcd.kubernetes import trial_pod
from replace_etcd.kubernetes.data_directory import data_directory_in_container
from replace_etcd.kubernetes.pod_template import NotFound
from replace_etcd.kubernetes.utility_pod import CONTAINER
from replace_etcd.kubernetes.wipe import (
    DELETE_OLD_DATA,
    NOT_FOUND,
    old_data_directory,
    old_data_on_volume,
    why_not_wiped,
)
from replace_etcd.models.orders import Left, Order
from replace_etcd.models.plan import Pins
from replace_etcd.record.fence import fenced
from replace_etcd.step import MONTH, step
from replace_etcd.toolbox import Toolbox

ATTEMPTS = 5
DELETE_SECONDS = 60.0


class OldDataActivities:
    """The step that deletes the kept data."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools

    @step(attempt=240, total=MONTH, waits=True)
    async def delete_old_data(self, order: Order) -> Left:
        """Delete the directory that is named after the removed member; nothing else uses that name.

        The replacement has succeeded by now, so data that cannot be deleted is reported as left, and holds nothing.
        """
        pins = order.pins
        if activity.info().attempt > ATTEMPTS:
            return _left(pins, f"{ATTEMPTS} attempts to delete it did not end")
        async with fenced(self._tools, order, changes=False) as attempt:
            await attempt.check_before_change()
            attempt.settled()
            try:
                answer = await self._delete(pins)
            except ReplacementError as error:
                return _left(pins, str(error))
        if answer.exit_code == NOT_FOUND:
            return Left(note=f"there is no {old_data_on_volume(pins)}")
        if answer.exit_code != 0:
            return _left(pins, why_not_wiped(answer))
        return Left(note=f"{old_data_on_volume(pins)} is deleted")

    async def _delete(self, pins: Pins) -> CommandResult:
        """Use the new member's container if it has a shell and sees the directory, and otherwise a second Pod."""
        cluster, settings = self._tools.cluster, self._tools.settings
        pod = await cluster.get(POD, pins.replica, pins.user_cluster)
        if pod is None or not pod["spec"].get("nodeName"):
            raise NotStarted(f"pod {pins.replica} is not on a node")
        answer = await self._delete_in_member(pins, pod)
        if answer is not None and answer.exit_code == 0:
            return answer
        if pins.claim_is_exclusive:
            raise NotStarted(
                "the claim is ReadWriteOncePod, so no second Pod can mount it, and the etcd container cannot delete it"
            )
        beside = pins.model_copy(update={"utility_node": pod["spec"]["nodeName"]})
        await trial_pod.delete_left_over(cluster, settings, pins.user_cluster)
        async with trial_pod.started(cluster, trial_pod.trial_pod(beside, settings)) as second:
            trial_pod.must_run(second)
            return await self._execute(second, CONTAINER, old_data_directory(pins))

    async def _delete_in_member(self, pins: Pins, pod: Object) -> CommandResult | None:
        """Return None if the container has no shell, or its data directory is not named in the pod itself."""
        try:
            directory = old_data_directory(pins, data_directory_in_container(pod, pins.container))
            return await self._execute(pod, pins.container, directory)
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


def _left(pins: Pins, why: str) -> Left:
    left = f"the old data stays in {old_data_on_volume(pins)}, and is no longer needed: {why}"
    return Left(note=left, left=[left])
