"""Step 7 of the runbook: empty the data directory of the removed member, and never another directory.

This step checks the preconditions that only the API server and the survivors know. The wipe command checks the
remaining preconditions inside the utility Pod (`replace_etcd/kubernetes/pods/wipe.py`).
"""

from replace_etcd.cluster import POD
from replace_etcd.errors import CommandFailed, PreconditionFailed, UtilityPodGone, VolumeTaken
from replace_etcd.etcd.removal import is_listed, must_leave_no_member
from replace_etcd.etcd.survivors import Survivors, output_of
from replace_etcd.kubernetes.edits.cordon import keep_cordoned
from replace_etcd.kubernetes.edits.drain import pods_on
from replace_etcd.kubernetes.pods.utility_pod import CONTAINER, data_directory, log_directory, uses_data
from replace_etcd.kubernetes.pods.wipe import (
    OLD_DATA,
    REFUSALS,
    Mode,
    old_data_on_volume,
    why_not_wiped,
    wipe_command,
)
from replace_etcd.models.data_volume import HostPath
from replace_etcd.models.steps import StepResult, UtilityPodInput
from replace_etcd.record.fence import fenced
from replace_etcd.record.template_guard import guarded_edit
from replace_etcd.step import step
from replace_etcd.toolbox import Toolbox

WIPE_SECONDS = 300.0
# Prints the start of the first write-ahead log, which has the member id. $@: the data directory and the WAL directory.
BEGINNING_OF_LOG = rf"""
log=$(find "$@" -name '*.wal' ! -path '*/.replaced-*' ! -path '*/{OLD_DATA}*' | sort | head -n 1)
if [ -n "$log" ]; then head -c 4096 "$log"; fi
"""
READ_SECONDS = 30.0


def _summary(input: UtilityPodInput) -> str:
    claim = input.target.claim
    return f"move the old data aside on {claim}" if input.target.keeps_old_data else f"empty {claim}"


class DataDirectoryActivities:
    """The step that wipes the data directory."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools
        self._survivors = Survivors(tools)

    @step(_summary, attempt=400, total=1800)
    async def clean_data_directory(self, input: UtilityPodInput) -> StepResult:
        """Empty the data directory, including dot files, and verify that it is empty.

        Idempotent: wiping an empty directory changes nothing, and every attempt first checks that no member uses it.

        Raises `PreconditionFailed` if a member with this name or peer URL is still listed (a wiped voter that keeps its
        id loses acknowledged writes), or if a terminating pod still uses the volume. Raises `VolumeTaken` if another
        pod uses the volume because somebody uncordoned the node, and `UtilityPodGone` if the utility Pod was deleted.
        """
        target = input.target
        async with (
            fenced(self._tools, input, defer=True) as attempt,
            guarded_edit(self._tools, attempt, target),
        ):
            if input.fence.run_id != input.fence.first_run_id:
                # A reset run may not know that the new member exists. The utility Pod is gone in that case, and
                # `UtilityPodGone` makes the workflow plan again.
                await self._volume_must_be_free(input)
            await keep_cordoned(self._tools, attempt, target)
            await self._must_be_removed(input)
            await self._volume_must_be_free(input)
            await attempt.check_before_change()
            command = wipe_command(
                target,
                Mode.WIPE,
                uid=input.utility_uid,
                run=input.fence.first_run_id,
                inode=input.member_inode,
                token=attempt.token,
            )
            answer = await self._tools.cluster.execute(
                target.user_cluster, self._utility_pod(input), CONTAINER, command, seconds=WIPE_SECONDS
            )
        if answer.exit_code in REFUSALS:
            raise PreconditionFailed(f"nothing was deleted: {why_not_wiped(answer)}")
        if answer.exit_code != 0:
            raise CommandFailed("emptying the data directory", answer.exit_code, answer.stderr)
        kept = f"; its old data is in {old_data_on_volume(target)}" if target.keeps_old_data else ""
        return StepResult(note=f"{target.data_path} on {target.data_volume} is empty{kept}")

    async def _must_be_removed(self, input: UtilityPodInput) -> None:
        """Fail if the member is still listed. A member that somebody added is allowed until it starts or has data."""
        members, added = await self._survivors.members(input.target), input.target.added_member_id
        must_leave_no_member(members, input.target)
        if is_listed(members, added) and belongs_to_member(await self._beginning_of_log(input), added):
            raise PreconditionFailed(f"the directory has data of member {added}: nothing was deleted")

    async def _beginning_of_log(self, input: UtilityPodInput) -> bytes:
        target, read = input.target, bytearray()

        async def keep(chunk: bytes) -> None:
            read.extend(chunk)

        command = [
            "/bin/sh",
            "-c",
            BEGINNING_OF_LOG,
            "sh",
            data_directory(target),
            *filter(None, [log_directory(target)]),
        ]
        pod = self._utility_pod(input)
        answer = await self._tools.cluster.stream(
            target.user_cluster, pod, CONTAINER, command, keep, seconds=READ_SECONDS, silence=READ_SECONDS
        )
        output_of("reading etcd's write-ahead log in the utility Pod", answer)
        return bytes(read)

    async def _volume_must_be_free(self, input: UtilityPodInput) -> None:
        target = input.target
        if isinstance(target.data_volume, HostPath):  # a pod of any namespace can mount it
            pods = await pods_on(self._tools, target.node)
        else:
            pods = await self._tools.cluster.find(POD, target.user_cluster)
        for pod in pods:
            metadata = pod["metadata"]
            on_node = pod["spec"].get("nodeName")
            if uses_data(pod, target) and on_node and metadata["uid"] != input.utility_uid:
                error = PreconditionFailed if metadata.get("deletionTimestamp") else VolumeTaken
                raise error(
                    f"pod {metadata['name']} uses {target.data_volume} on {on_node}, so nothing was deleted"
                )
        if all(pod["metadata"]["uid"] != input.utility_uid for pod in pods):
            raise UtilityPodGone(f"pod {self._utility_pod(input)}, uid {input.utility_uid}, was deleted")

    def _utility_pod(self, input: UtilityPodInput) -> str:
        return f"{self._tools.settings.utility_name_prefix}-{input.target.ordinal}"


def belongs_to_member(log: bytes, member_id: str) -> bool:
    """Whether the start of a write-ahead log has this member id.

    The id is protobuf field 1 of the log's metadata, and the cluster id follows it:
    https://github.com/etcd-io/etcd/blob/1423693b34904d4c432ea534e5f85adb7a97be71/api/etcdserverpb/etcdserver.proto
    """
    number, encoded = int(member_id, 16), bytearray(b"\x08")
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*encoded, number, 0x10]) in log
