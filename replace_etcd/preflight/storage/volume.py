"""Checks that the failed member's volume can hold a new member: the wipe will work, and will leave enough space.

The preflight runs these checks in the trial Pod, so that they are part of the plan that a person approves. The step
that creates the utility Pod repeats them before the removal, which also covers volumes that no second Pod can mount.
"""

import posixpath
import uuid
from dataclasses import dataclass

from replace_etcd.cluster import AdminCluster, CommandResult, Object
from replace_etcd.errors import CommandFailed
from replace_etcd.kubernetes.pods.utility_pod import CONTAINER, DATA, data_directory, log_directory
from replace_etcd.kubernetes.pods.volume_contents import (
    Files,
    VolumeContents,
    contents_command,
    parse_contents,
    size_in_words,
)
from replace_etcd.kubernetes.pods.wipe import (
    NOT_DELETABLE,
    REFUSALS,
    TOOL_IS_MISSING,
    TOOLS,
    Mode,
    why_not_wiped,
    wipe_command,
)
from replace_etcd.kubernetes.shapes.known_shapes import FILES_OF_SCRIPTS
from replace_etcd.models.data_volume import HostPath
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.runtime.gather import gather

WIPE, FILES, ROOM = "trial of the wipe", "files that are not etcd's", "room on the volume"
ANOTHER_IMAGE = (
    f"set REPLACE_ETCD_UTILITY_IMAGE to an image with {', '.join(TOOLS)} and etcdctl that runs as etcd's user"
)
EXEC_SECONDS = 30.0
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
    if trial.exit_code != 0 and listing.exit_code != 0:
        return VolumeTrial([_failed_trial(target, trial)])
    contents = read_contents(listing, DATA)
    wipe = _failed_trial(target, trial) if trial.exit_code else _passed_trial(target, contents)
    checks = [wipe, check_files(target, contents), check_room(target, contents)]
    beside = check_room(target.model_copy(update={"keeps_old_data": True}), contents)
    return VolumeTrial(checks, trial.stdout.strip(), has_room_to_keep=beside.verdict is Verdict.OK)


def read_contents(answer: CommandResult, root: str) -> VolumeContents:
    """Parse the output of the command that lists the volume; raise `CommandFailed` if the command or parsing failed."""
    if answer.exit_code != 0:
        raise CommandFailed("listing the volume", answer.exit_code, answer.stderr)
    try:
        return parse_contents(answer.stdout, root)
    except ValueError as error:
        raise CommandFailed("listing the volume", 0, str(error)) from error


def _failed_trial(target: ReplacementTarget, answer: CommandResult) -> Check:
    evidence = f"the data directory on {target.data_volume} cannot be emptied: {why_not_wiped(answer)}"
    ways_out = {
        TOOL_IS_MISSING: ANOTHER_IMAGE,
        NOT_DELETABLE: "make the volume writable, and let the user of etcd's pods delete these files",
    }
    way_out = ways_out.get(answer.exit_code, "make the data directory a plain directory of the volume")
    return Check.of(WIPE, Verdict.REFUSE, evidence, f"{way_out}, then start again")


def _passed_trial(target: ReplacementTarget, contents: VolumeContents) -> Check:
    """Report a successful trial, but refuse if etcd's data is outside the directory that would be wiped."""
    # Beside the data directory, a hostPath may have the data of other members.
    if contents.elsewhere.count and not target.is_removed and not isinstance(target.data_volume, HostPath):
        evidence = f"the data is not in {data_directory(target)}, but in {contents.elsewhere}"
        way_out = "set --data-dir to the directory that etcd uses, or move that data off the volume"
        return Check.of(WIPE, Verdict.REFUSE, evidence, f"{way_out}, then start again")
    evidence = f"the utility Pod's user can empty the data directory on {target.data_volume}"
    return Check.of(WIPE, Verdict.OK, evidence)


def check_files(target: ReplacementTarget, contents: VolumeContents) -> Check:
    """Warn about files in the data directory that do not belong to etcd, because the wipe deletes them too.

    On a hostPath they are refused: they may belong to the node, or to a member whose pod is not on the node now.
    """
    listed = contents.deleted.largest
    others = [(name, size) for name, size in listed if posixpath.basename(name) not in FILES_OF_SCRIPTS]
    deleted = Files(others, contents.deleted.count - len(listed) + len(others))
    if not deleted.count:
        return Check.of(FILES, Verdict.OK, "the data directory has only etcd's files")
    if isinstance(target.data_volume, HostPath):
        evidence = f"the wipe would delete these files of {target.node} in {target.data_volume}: {deleted}"
        way_out = "move them out of the data directory, then start again"
        return Check.of(FILES, Verdict.REFUSE, evidence, way_out)
    evidence = f"these files will be deleted with the old data on {target.data_volume}: {deleted}"
    way_out = "copy the files that you need before the member is removed"
    return Check.of(FILES, Verdict.WARN, evidence, way_out)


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
        return Check.of(ROOM, Verdict.OK, evidence)
    if inodes < INODES:
        evidence = f"{target.data_volume} has {inodes} free inodes {when}; the new member needs {INODES}"
    if contents.staying.count:
        evidence += f"; these files stay on the volume: {contents.staying}"
    expand = f"expand claim {target.claim}, or " if target.claim else ""
    way_out = f"{expand}move other files off the volume, then start again"
    return Check.of(ROOM, Verdict.WARN if target.is_removed else Verdict.REFUSE, evidence, way_out)
