"""The wipe: tries it without deleting anything, and checks that it will leave enough space for a new member.

The preflight runs these checks in the trial Pod, so that they are part of the plan that a person approves. The step
that creates the utility Pod repeats them before the removal, which also covers volumes that no second Pod can mount.
"""

import posixpath
import uuid
from dataclasses import dataclass
from functools import partial

from replace_etcd.kubernetes.cluster import AdminCluster, CommandResult, ReadOnly
from replace_etcd.kubernetes.objects import Container, NotFound, Pod
from replace_etcd.kubernetes.pods import trial_pod
from replace_etcd.kubernetes.pods.gated_pod import pod_with_utility_container
from replace_etcd.kubernetes.pods.other_files import other_files_directory
from replace_etcd.kubernetes.pods.utility_pod import (
    CONTAINER,
    DATA,
    data_directory,
    log_directory,
    mounts_data,
)
from replace_etcd.kubernetes.pods.wipe import (
    NOT_DELETABLE,
    REFUSALS,
    TOOL_IS_MISSING,
    TOOLS,
    Mode,
    VolumeContents,
    contents_command,
    old_data_on_volume,
    parse_contents,
    why_not_wiped,
    wipe_command,
)
from replace_etcd.kubernetes.shapes.data_directory import data_directory_in_container, locate_data
from replace_etcd.models.data_volume import HostPath
from replace_etcd.models.errors import (
    CommandFailed,
    NotSent,
    NotStarted,
    PreconditionFailed,
    ReplacementError,
)
from replace_etcd.models.in_words import size_in_words
from replace_etcd.models.plan import Check, Verdict, introduced
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.steps import RemovalInput
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.replacement.preflight.facts import Manifest
from replace_etcd.replacement.preflight.new_volume import or_move
from replace_etcd.runs.toolbox import Toolbox
from replace_etcd.runtime.gather import gather

EXEC_SECONDS = 30.0
LOCKED, OTHER_DIRECTORY = 22, 23
EXIT_CODES = (0, TOOL_IS_MISSING, NOT_DELETABLE, *REFUSALS)
"""The exit codes of the wipe's script. Any other code means that the script did not finish, as after a kill."""
TRY_LOCK = f'! command -v flock >/dev/null || [ ! -f "$1" ] || flock -n 9 9<"$1" || exit {LOCKED}'
FIND_TOOLS = 'for tool; do command -v "$tool" >/dev/null || echo "$tool"; done'
WIPE = "trial of the wipe"
FILES = "files that are not etcd's"
ROOM = "room on the volume"
ANOTHER_IMAGE = Remedy.of(
    "set REPLACE_ETCD_UTILITY_IMAGE to a suitable image",
    why=f"the image needs {', '.join(TOOLS)} and etcdctl, and has to run as etcd's user",
)
BESIDE_THE_DATABASE = 2 * 64_000_000 + 16 * 2**20
"""The bytes that a joining member needs in addition to the database.

etcd preallocates the current and the next file of its write-ahead log, and bbolt grows the database in steps of 16 MiB.
"""
INODES = 16
"""The free inodes that a new member needs. A member that has just joined has 8 files and directories."""


@dataclass(frozen=True)
class VolumeTrial:
    """The results of the volume checks, and the inode of `member/`, which is empty if that directory does not exist."""

    checks: list[Check]
    member_inode: str = ""
    has_room_to_keep: bool = False
    """Whether the new member would also fit beside the old data."""
    has_room_to_defragment: bool = False
    """Whether the second copy of the database that a defragmentation makes would fit there, too."""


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


def check_trial(
    target: ReplacementTarget, wipe: CommandResult, contents: VolumeContents | None
) -> VolumeTrial:
    """Judge the trial of the wipe and the volume's listing. `contents` is None only if both have failed."""
    if contents is None:
        return VolumeTrial([_failed_trial(target, wipe)])
    wipe_check = _failed_trial(target, wipe) if wipe.exit_code else _passed_trial(target, contents)
    checks = [wipe_check, check_files(target, contents), check_room(target, contents)]
    return VolumeTrial(
        checks,
        wipe.stdout.strip(),
        has_room_to_keep=fits_beside_old_data(target, contents, databases=1),
        has_room_to_defragment=fits_beside_old_data(target, contents, databases=2),
    )


def fits_beside_old_data(target: ReplacementTarget, contents: VolumeContents, *, databases: int) -> bool:
    """Whether the new member's log and `databases` copies of its database fit beside the old data."""
    keeping = {"keeps_old_data": True, "database_bytes": databases * target.database_bytes}
    return check_room(target.model_copy(update=keeping), contents).verdict is Verdict.OK


def _failed_trial(target: ReplacementTarget, answer: CommandResult) -> Check:
    evidence = f"the data directory on {target.data_volume} cannot be emptied: {why_not_wiped(answer)}"
    remedies = {
        TOOL_IS_MISSING: ANOTHER_IMAGE,
        NOT_DELETABLE: Remedy.of(
            "make the volume writable, and let the user of etcd's pods delete these files"
        ),
    }
    make_plain = Remedy.of("make the data directory a plain directory of the volume")
    remedy = remedies.get(answer.exit_code, make_plain).then_start_again()
    may_move = answer.exit_code == NOT_DELETABLE and _can_move(target)
    return Check.refuse(WIPE, evidence, or_move(remedy) if may_move else remedy)


def _can_move(target: ReplacementTarget) -> bool:
    """Whether `--new-volume` is a remedy: the data is on a claim, and that claim is not the trial of a new volume."""
    return target.claim not in ("", target.trial_claim)


def _passed_trial(target: ReplacementTarget, contents: VolumeContents) -> Check:
    """Report a successful trial, but refuse if etcd's data is outside the directory that would be wiped."""
    # Beside the data directory, a hostPath may have the data of other members.
    if contents.elsewhere.count and not target.is_removed and not isinstance(target.data_volume, HostPath):
        evidence = f"the data is not in {data_directory(target)}, but in {contents.elsewhere}"
        sentence = "set --data-dir to the directory that etcd uses, or move that data off the volume"
        return Check.refuse(WIPE, evidence, Remedy.of(sentence).then_start_again())
    if contents.staying.count and target.data_path == "." and not target.joining.workflow_adds_member:
        evidence = (
            f"kept data stays in the data directory ({contents.staying}), and the image may add no new member"
            " while that directory has files"
        )
        return Check.warn(WIPE, evidence, "move the kept data off the volume")
    evidence = f"the utility Pod's user can empty the data directory on {target.data_volume}"
    return Check.ok(WIPE, evidence)


def check_files(target: ReplacementTarget, contents: VolumeContents) -> Check:
    """Say where the wipe moves the files that are not etcd's, or refuse if moving them is not enough or not safe.

    On a hostPath they may belong to the node, or to a member whose pod is not on the node now. At the root of a volume
    they stay inside the data directory, where an image that adds the member may take any entry for existing data.
    """
    volume, moved = target.data_volume, contents.moved
    if not moved.count:
        return Check.ok(FILES, "the data directory has only etcd's files")
    if isinstance(volume, HostPath):
        evidence = f"the wipe would move these files of {target.node} in {volume}: {moved}"
        return Check.refuse(
            FILES, evidence, Remedy.of("move those files out of the data directory").then_start_again()
        )
    if target.data_path == "." and not target.joining.workflow_adds_member:
        evidence = (
            f"the image may add no new member while {volume}, its data directory, has these files: {moved}"
        )
        remedy = Remedy.of("move those files off the volume").then_start_again()
        return Check.refuse(FILES, evidence, or_move(remedy) if _can_move(target) else remedy)
    place = f"{other_files_directory(target.data_path)} on {volume}"
    return Check.warn(FILES, f"the wipe moves these files to {place}, and deletes none of them: {moved}")


def check_room(target: ReplacementTarget, contents: VolumeContents) -> Check:
    """Check that the new member's data fits on the volume.

    Once the old member is removed, a shortage is only a warning, because an estimate must not block the new member.
    """
    keeps = target.keeps_old_data
    room = contents.free + (0 if keeps else contents.freed)
    needed = target.database_bytes + BESIDE_THE_DATABASE
    when = "beside the old data, which is kept" if keeps else "after the wipe"
    evidence = (
        f"{target.data_volume} has {size_in_words(room)} of {size_in_words(contents.size)} free {when}; the new"
        f" member needs {size_in_words(needed)} for a database of {size_in_words(target.database_bytes)} and its log"
    )
    inodes = INODES if contents.free_inodes is None else contents.free_inodes
    inodes += 0 if keeps else contents.freed_inodes
    if room >= needed and inodes >= INODES:
        return Check.ok(ROOM, evidence)
    if inodes < INODES:
        evidence = f"{target.data_volume} has {inodes} free inodes {when}; the new member needs {INODES}"
    if others := _other_files(contents):
        evidence += f"; these files stay on the volume: {', '.join(others)}"
    move = "move other files off the volume"
    remedy = Remedy.of(f"expand claim {target.claim}, or {move}" if target.claim else move).then_start_again()
    remedy = or_move(remedy) if _can_move(target) else remedy
    return Check.of(ROOM, Verdict.WARN if target.is_removed else Verdict.REFUSE, evidence, remedy)


def _other_files(contents: VolumeContents) -> list[str]:
    return [str(files) for files in (contents.moved, contents.staying) if files.count]


def check_place_of_old_data(target: ReplacementTarget, etcd_container: Container) -> list[Check]:
    """Refuse to keep old data inside the data directory if the image's entrypoint could mistake it for member data."""
    by_entrypoint = not (target.joining.workflow_adds_member or etcd_container.command)
    if not (target.keeps_old_data and by_entrypoint and target.data_path == ".") or target.is_removed:
        return []
    evidence = (
        f"the old data can only be kept inside the data directory ({old_data_on_volume(target)}), and the image may"
        " add no new member while that directory has files"
    )
    remedy = Remedy.of("repair the error in etcd's log, or move the data off the volume").then_start_again()
    return [Check.refuse("place for the old data", evidence, remedy)]


def report_unlisted_files(target: ReplacementTarget, request: ReplacementRequest) -> Check:
    """Say when the files will be listed."""
    who = "a start" if request.dry_run else "the utility Pod"
    then = (
        "the wipe keeps them on the volume"
        if target.data_volume.follows_replica
        else "any such file stops the run"
    )
    evidence = f"not listed yet: {who} lists them before the member is removed, and {then}"
    return Check.ok(FILES, evidence)


def check_full_volume(contents: VolumeContents | None, *, is_dry_run: bool) -> Check:
    """Report which files fill the volume of a member that has failed for lack of space."""
    if contents is None:
        why = "a plan creates no Pod; a start lists them" if is_dry_run else "no Pod can mount the volume"
        return Check.warn(FILES, f"not listed: {why}")
    size = size_in_words(contents.size)
    if others := _other_files(contents):
        evidence = introduced(f"the volume has {size_in_words(contents.free)} of {size} free", others)
        return Check.refuse(FILES, evidence, "move those files off the volume, or expand its claim")
    return Check.ok(FILES, f"only etcd's files are on the volume of {size}")
