"""Tries the wipe in a Pod that mounts the failed member's volume, and lists the volume. Nothing is deleted."""

import uuid
from functools import partial

from replace_etcd.kubernetes.cluster import AdminCluster, CommandResult, ReadOnly
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.kubernetes.pods.gated_pod import pod_with_utility_container
from replace_etcd.kubernetes.pods.utility_pod import (
    CONTAINER,
    DATA,
    data_directory,
    log_directory,
    mounts_data,
)
from replace_etcd.kubernetes.pods.volume_contents import VolumeContents, contents_command, parse_contents
from replace_etcd.kubernetes.pods.wipe import (
    NOT_DELETABLE,
    REFUSALS,
    TOOL_IS_MISSING,
    Mode,
    why_not_wiped,
    wipe_command,
)
from replace_etcd.models.errors import CommandFailed, NotSent, NotStarted, PreconditionFailed
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.steps import RemovalInput
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.preflight.storage.volume import VolumeTrial, check_trial
from replace_etcd.runtime.gather import gather
from replace_etcd.steps.toolbox import Toolbox

EXEC_SECONDS = 30.0
LOCKED, OTHER_DIRECTORY = 22, 23
EXIT_CODES = (0, TOOL_IS_MISSING, NOT_DELETABLE, *REFUSALS)
"""The exit codes of the wipe's script. Any other code means that the script did not finish, as after a kill."""
TRY_LOCK = f'! command -v flock >/dev/null || [ ! -f "$1" ] || flock -n 9 9<"$1" || exit {LOCKED}'


async def try_volume(
    cluster: AdminCluster, target: ReplacementTarget, pod: Pod, run: str, *, is_read_only: bool = False
) -> VolumeTrial:
    """Test the wipe without deleting data, and list the volume's contents, in a trial or utility Pod that mounts it."""

    async def execute(command: list[str]) -> CommandResult:
        return await cluster.execute(target.user_cluster, pod.name, CONTAINER, command, seconds=EXEC_SECONDS)

    trial, listing = await gather(
        execute(wipe_command(target, Mode.TRY, uid=pod.uid, run=run, token=uuid.uuid4().hex)),
        execute(ReadOnly(contents_command(DATA, data_directory(target), log_directory(target)))),
    )
    if trial.exit_code not in EXIT_CODES:
        raise CommandFailed("the trial of the wipe", trial.exit_code, trial.stderr)
    if is_read_only and trial.exit_code == NOT_DELETABLE:  # the other guards have passed
        trial = CommandResult("", "", 0)
    has_no_listing = trial.exit_code != 0 and listing.exit_code != 0
    return check_trial(target, trial, None if has_no_listing else read_contents(listing, DATA))


async def must_be_wipeable(tools: Toolbox, input: RemovalInput) -> None:
    """Try each guard of the wipe on the stopped member's volume; `PreconditionFailed` if the wipe would refuse.

    `try_volume` may have run while the failed etcd still ran. Since then, a start script may have replaced `member/`,
    and on NFS etcd's lock may have outlived its container.
    """
    target = input.target
    if not (target.is_stopped_before_removal and mounts_data(target) and input.utility_uid):
        return
    pod = pod_with_utility_container(target, tools.settings)
    execute = partial(tools.cluster.execute, target.user_cluster, pod, CONTAINER, seconds=EXEC_SECONDS)
    run, token = input.fence.first_run_id, uuid.uuid4().hex
    try:
        trial = await execute(wipe_command(target, Mode.TRY, uid=input.utility_uid, run=run, token=token))
        lock = await execute(
            ReadOnly(["/bin/sh", "-c", TRY_LOCK, "sh", f"{data_directory(target)}/member/snap/db"])
        )
    except NotSent:
        raise
    except NotStarted:  # the recheck says what has become of the Pod
        return
    if trial.exit_code not in EXIT_CODES:
        raise CommandFailed("the trial of the wipe", trial.exit_code, trial.stderr)
    would_refuse = f"the wipe of {target.data_volume} would refuse"
    if trial.exit_code:
        raise PreconditionFailed(why_not_wiped(trial).prefixed(would_refuse))
    if lock.exit_code == LOCKED:
        remedy = Remedy.of(
            "end the process that has the file open, or release the lock on the NFS server"
        ).otherwise("if that is not possible, use --new-volume")
        raise PreconditionFailed(
            f"{would_refuse}: member/snap/db is still locked although {target.replica} is stopped",
            remedies=[remedy.then_start_again()],
        )
    if input.member_inode and trial.stdout.strip() not in ("", input.member_inode):
        raise PreconditionFailed(f"{would_refuse}: {REFUSALS[OTHER_DIRECTORY]}")


def read_contents(answer: CommandResult, root: str) -> VolumeContents:
    """Parse the output of the command that lists the volume; raise `CommandFailed` if the command or parsing failed."""
    if answer.exit_code != 0:
        raise CommandFailed("listing the volume", answer.exit_code, answer.stderr)
    try:
        return parse_contents(answer.stdout, root)
    except ValueError as error:
        raise CommandFailed("listing the volume", 0, str(error)) from error
