"""Step 7 of the runbook: empty the data directory of the removed member, and no other.

This step checks what only the API server and the survivors know. The command checks the rest by itself, inside the
utility Pod (`replace_etcd/kubernetes/pods/wipe.py`).
"""

from replace_etcd.cluster import POD
from replace_etcd.errors import CommandFailed, PreconditionFailed, UtilityPodGone, VolumeTaken
from replace_etcd.etcd.removal import is_listed, must_leave_no_member
from replace_etcd.etcd.survivors import Survivors, output_of
from replace_etcd.kubernetes.edits.cordon import keep_cordoned
from replace_etcd.kubernetes.pods.utility_pod import CONTAINER, data_directory, log_directory
from replace_etcd.kubernetes.pods.wipe import (
    OLD_DATA,
    REFUSALS,
    Mode,
    old_data_on_volume,
    why_not_wiped,
    wipe_command,
)
from replace_etcd.kubernetes.shapes.pod_template import uses_claim
from replace_etcd.models.steps import StepResult, UtilityPodInput
from replace_etcd.record.fence import fenced
from replace_etcd.record.template_guard import guarded_edit
from replace_etcd.step import step
from replace_etcd.toolbox import Toolbox

WIPE_SECONDS = 300.0
# $@ data directory, and that of the log; the beginning of a log of etcd says to which member it belongs
BEGINNING_OF_LOG = rf"""
log=$(find "$@" -name '*.wal' ! -path '*/.replaced-*' ! -path '*/{OLD_DATA}*' | sort | head -n 1)
if [ -n "$log" ]; then head -c 4096 "$log"; fi
"""
READ_SECONDS = 30.0


class DataDirectoryActivities:
    """The step that wipes the data directory."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools
        self._survivors = Survivors(tools)

    @step(attempt=400, total=1800)
    async def clean_data_directory(self, input: UtilityPodInput) -> StepResult:
        """Empty the directory, with its dot files, and check that it is empty.

        `PreconditionFailed` if a member with this name or peer URL is still listed (a data directory never serves two
        member ids: a wiped voter that keeps its id loses acknowledged writes), or if another pod still uses the volume.
        `UtilityPodGone` without a utility Pod; `VolumeTaken` if a pod uses the volume that nobody deletes, because
        somebody uncordoned the node.
        """
        target = input.target
        async with (
            fenced(self._tools, input, defer=True) as attempt,
            guarded_edit(self._tools, attempt, target),
        ):
            if input.fence.run_id != input.fence.first_run_id:
                # A reset may have forgotten the new member. Then the utility Pod is gone, which leads to a new plan.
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
        return StepResult(note=f"{target.data_path} on {target.claim} is empty{kept}")

    async def _must_be_removed(self, input: UtilityPodInput) -> None:
        """A successor that somebody has added may be listed, as long as it has neither started nor any data."""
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
        output_of("reading the log of etcd in the utility Pod", answer)
        return bytes(read)

    async def _volume_must_be_free(self, input: UtilityPodInput) -> None:
        target = input.target
        pods = await self._tools.cluster.find(POD, target.user_cluster)
        for pod in pods:
            metadata = pod["metadata"]
            on_node = pod["spec"].get("nodeName")
            if uses_claim(pod, target.claim) and on_node and metadata["uid"] != input.utility_uid:
                error = PreconditionFailed if metadata.get("deletionTimestamp") else VolumeTaken
                raise error(
                    f"pod {metadata['name']} uses {target.claim} on {on_node}, so nothing was deleted"
                )
        if all(pod["metadata"]["uid"] != input.utility_uid for pod in pods):
            raise UtilityPodGone(f"pod {self._utility_pod(input)}, uid {input.utility_uid}, was deleted")

    def _utility_pod(self, input: UtilityPodInput) -> str:
        return f"{self._tools.settings.utility_name_prefix}-{input.target.ordinal}"


def belongs_to_member(log: bytes, member_id: str) -> bool:
    """Whether a log of etcd begins with this member's id: field 1 of its metadata, before the cluster's id.

    https://github.com/etcd-io/etcd/blob/1423693b34904d4c432ea534e5f85adb7a97be71/api/etcdserverpb/etcdserver.proto
    """
    number, encoded = int(member_id, 16), bytearray(b"\x08")
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*encoded, number, 0x10]) in log
