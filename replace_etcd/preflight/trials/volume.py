"""Tries the wipe in a Pod that mounts the failed member's volume, and lists the volume. Nothing is deleted."""

import uuid

from replace_etcd.cluster import AdminCluster, CommandResult, Object
from replace_etcd.errors import CommandFailed
from replace_etcd.kubernetes.pods.utility_pod import CONTAINER, DATA, data_directory, log_directory
from replace_etcd.kubernetes.pods.volume_contents import VolumeContents, contents_command, parse_contents
from replace_etcd.kubernetes.pods.wipe import NOT_DELETABLE, REFUSALS, TOOL_IS_MISSING, Mode, wipe_command
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.preflight.storage.volume import VolumeTrial, check_trial
from replace_etcd.runtime.gather import gather

EXEC_SECONDS = 30.0


async def try_volume(cluster: AdminCluster, target: ReplacementTarget, pod: Object, run: str) -> VolumeTrial:
    """Test the wipe without deleting data, and list the volume's contents, in a trial or utility Pod that mounts it."""
    metadata = pod["metadata"]

    async def execute(command: list[str]) -> CommandResult:
        return await cluster.execute(
            target.user_cluster, metadata["name"], CONTAINER, command, seconds=EXEC_SECONDS
        )

    trial, listing = await gather(
        execute(wipe_command(target, Mode.TRY, uid=metadata["uid"], run=run, token=uuid.uuid4().hex)),
        execute(contents_command(DATA, data_directory(target), log_directory(target))),
    )
    if trial.exit_code not in (0, TOOL_IS_MISSING, NOT_DELETABLE, *REFUSALS):  # killed, for example
        raise CommandFailed("the trial of the wipe", trial.exit_code, trial.stderr)
    has_no_listing = trial.exit_code != 0 and listing.exit_code != 0
    return check_trial(target, trial, None if has_no_listing else read_contents(listing, DATA))


def read_contents(answer: CommandResult, root: str) -> VolumeContents:
    """Parse the output of the command that lists the volume; raise `CommandFailed` if the command or parsing failed."""
    if answer.exit_code != 0:
        raise CommandFailed("listing the volume", answer.exit_code, answer.stderr)
    try:
        return parse_contents(answer.stdout, root)
    except ValueError as error:
        raise CommandFailed("listing the volume", 0, str(error)) from error
