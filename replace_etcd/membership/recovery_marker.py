"""Finds and removes the *marker*: the file in which a chart lists the members that have yet to restore a snapshot.

A pod that starts without enough healthy peers writes the file, on a volume that all pods share. While the file exists
and `ETCD_DISASTER_RECOVERY` is on, every pod that starts deletes its data, however healthy its peers are.
"""

from collections.abc import Collection

from replace_etcd.diagnosis.observation.files import READ_SECONDS
from replace_etcd.kubernetes.cluster import POD, CommandResult, ReadOnly
from replace_etcd.kubernetes.record.fence import Attempt
from replace_etcd.kubernetes.shapes.known_shapes import RECOVERY_MARKER
from replace_etcd.kubernetes.shapes.pod_template import mount_of_file
from replace_etcd.models.errors import NotYet
from replace_etcd.models.failure import Failure
from replace_etcd.models.recovery import Target
from replace_etcd.runs.toolbox import Toolbox


async def has_marker(tools: Toolbox, target: Target, pods: Collection[str]) -> bool:
    """Whether the marker exists, as seen from one of these pods."""
    answer = await _in_a_pod(tools, target, pods, ReadOnly(["sh", "-c", f"test ! -e {RECOVERY_MARKER}"]))
    return answer is not None and answer.exit_code != 0


async def remove_marker(tools: Toolbox, attempt: Attempt, target: Target) -> None:
    """Remove the marker, as the last restored member would. Call this only while every member serves."""
    await attempt.check_before_change()
    answer = await _in_a_pod(tools, target, target.member_pods, ["sh", "-c", f"rm -f {RECOVERY_MARKER}"])
    attempt.settled()
    if answer and answer.exit_code:
        raise NotYet(Failure(cause=f"{RECOVERY_MARKER} could not be removed", said=answer.stderr.strip()))


async def _in_a_pod(
    tools: Toolbox, target: Target, pods: Collection[str], command: list[str]
) -> CommandResult | None:
    """Run the command in the first running pod that mounts the marker's volume; None if there is no such pod."""
    for name in sorted(pods) if target.has_start_scripts else ():
        pod = await tools.cluster.get(POD, name, target.user_cluster)
        if not (pod and pod.container(target.container).is_running):
            continue
        if mount_of_file(pod.container_spec(target.container), RECOVERY_MARKER):
            return await tools.cluster.execute(
                target.user_cluster, name, target.container, command, seconds=READ_SECONDS
            )
    return None
