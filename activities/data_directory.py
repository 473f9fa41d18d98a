"""Step 7 of the runbook: empty the data directory of the removed member, and no other.

If a running etcd loses its files, every health check passes until its next restart. So the command checks itself,
inside the utility Pod, where no lost connection can separate the check from the deletion. The Pod and the run must be
those of the order, and nobody may hold the lock of `member/snap/db`. Only what one atomic `mv` has moved aside is
deleted (docs/contract.md, Fencing, 4).
"""

from replace_etcd.cluster import POD
from replace_etcd.errors import CommandFailed, PreconditionFailed, UtilityPodGone, VolumeTaken
from replace_etcd.etcd.removal import is_listed, must_leave_no_member
from replace_etcd.etcd.survivors import Survivors, output_of
from replace_etcd.kubernetes.cordon import keep_cordoned
from replace_etcd.kubernetes.pod_template import uses_claim
from replace_etcd.kubernetes.utility_pod import CONTAINER, data_directory, log_directory
from replace_etcd.models.orders import Done, UtilityPodOrder
from replace_etcd.record.fence import fenced
from replace_etcd.record.template_guard import guarded_edit
from replace_etcd.step import step
from replace_etcd.toolbox import Toolbox

WIPE_SECONDS = 300.0
REFUSED_EXIT_CODES = {
    21: "the utility Pod was replaced by another one",
    22: "an etcd is running on this directory",
    23: "member/ is not the directory that was there when the utility Pod became Ready",
    24: "the data directory is a link, or not on the volume",
}
# $1 data directory, $2 POD_UID, $3 run token, $4 inode of member/ ("" if there was none), $5 token of the attempt,
# $6 directory of the log ("" if it is in the data directory), of which only the files of etcd are deleted
WIPE = r"""
set -eu
directory=$1 log=${6:-}
[ "${POD_UID:-}" = "$2" ] && [ "${RUN_TOKEN:-}" = "$3" ] || exit 21
for path in "$directory" "${log:-$directory}"; do
  case $path in *..*) exit 24 ;; /var/lib/etcd|/var/lib/etcd/*) ;; *) exit 24 ;; esac
done
if [ -d "$log" ]; then
  [ "$(cd "$log" && pwd -P)" = "$log" ] || exit 24
  mkdir -p "$directory"
else
  log=
fi
[ -e "$directory" ] || exit 0
cd "$directory"
[ "$(pwd -P)" = "$directory" ] || exit 24
aside=.replaced-$5
guard() {
  if [ -e member ] && [ "$(stat -c %i member)" != "$1" ]; then exit 23; fi
}
put_aside() {
  mkdir -p "$aside"
  if [ -e member ]; then mv member "$aside"/; fi
  if [ -n "$log" ]; then find "$log" -maxdepth 1 -name '*.wal' -exec mv -f '{}' "$aside"/ ';'; fi
}
if [ -n "$4" ]; then guard "$4"; fi
if command -v flock >/dev/null 2>&1 && [ -f member/snap/db ]; then
  exec 9<member/snap/db
  flock -n 9 || exit 22
  put_aside
  exec 9<&-
else # without a lock only the inode tells: a member/ that was not there at first must not be deleted
  guard "$4"
  put_aside
fi
find . -mindepth 1 -maxdepth 1 ! -name lost+found ! -name "$aside" ! -name '.replaced-*' -exec mv -f '{}' "$aside"/ ';'
find . -mindepth 1 -maxdepth 1 -name '.replaced-*' -exec rm -rf '{}' +
find . -mindepth 1 -maxdepth 1 ! -name lost+found
if [ -n "$log" ]; then find "$log" -maxdepth 1 -name '*.wal'; fi
"""


# $@ data directory, and that of the log; the beginning of a log of etcd says to which member it belongs
BEGINNING_OF_LOG = r"""
log=$(find "$@" -name '*.wal' ! -path '*/.replaced-*' | sort | head -n 1)
if [ -n "$log" ]; then head -c 4096 "$log"; fi
"""
READ_SECONDS = 30.0


class DataDirectoryActivities:
    """The step that wipes the data directory."""

    def __init__(self, tools: Toolbox) -> None:
        self._tools = tools
        self._survivors = Survivors(tools)

    @step(attempt=400, total=1800)
    async def clean_data_directory(self, order: UtilityPodOrder) -> Done:
        """Empty the directory, with its dot files, and check that it is empty.

        `PreconditionFailed` if a member with this name or peer URL is still listed (a data directory never serves two
        member ids: a wiped voter that keeps its id loses acknowledged writes), or if another pod still uses the volume.
        `UtilityPodGone` without a utility Pod; `VolumeTaken` if a pod uses the volume that nobody deletes, because
        somebody uncordoned the node.
        """
        pins = order.pins
        async with (
            fenced(self._tools, order, defer=True) as attempt,
            guarded_edit(self._tools, attempt, pins),
        ):
            if order.fence.run_id != order.fence.first_run_id:
                # A reset may have forgotten the new member. Then the utility Pod is gone, which leads to a new plan.
                await self._volume_must_be_free(order)
            await keep_cordoned(self._tools, attempt, pins)
            await self._must_be_removed(order)
            await self._volume_must_be_free(order)
            await attempt.check_before_change()
            command = ["/bin/sh", "-c", WIPE, "sh", data_directory(pins), order.utility_uid]
            command += [order.fence.first_run_id, order.member_inode, attempt.token, log_directory(pins)]
            answer = await self._tools.cluster.execute(
                pins.user_cluster, self._utility_pod(order), CONTAINER, command, seconds=WIPE_SECONDS
            )
        if answer.exit_code in REFUSED_EXIT_CODES:
            raise PreconditionFailed(f"nothing was deleted: {REFUSED_EXIT_CODES[answer.exit_code]}")
        if answer.exit_code != 0:
            raise CommandFailed("emptying the data directory", answer.exit_code, answer.stderr)
        if answer.stdout.strip():
            raise CommandFailed(
                "emptying the data directory", 0, f"these files are still there: {answer.stdout}"
            )
        return Done(note=f"{pins.data_path} on {pins.claim} is empty")

    async def _must_be_removed(self, order: UtilityPodOrder) -> None:
        """A successor that somebody has added may be listed, as long as it has neither started nor any data."""
        members, added = await self._survivors.members(order.pins), order.pins.added_member_id
        must_leave_no_member(members, order.pins)
        if is_listed(members, added) and belongs_to_member(await self._beginning_of_log(order), added):
            raise PreconditionFailed(f"the directory has data of member {added}: nothing was deleted")

    async def _beginning_of_log(self, order: UtilityPodOrder) -> bytes:
        pins, read = order.pins, bytearray()

        async def keep(chunk: bytes) -> None:
            read.extend(chunk)

        command = [
            "/bin/sh",
            "-c",
            BEGINNING_OF_LOG,
            "sh",
            data_directory(pins),
            *filter(None, [log_directory(pins)]),
        ]
        pod = self._utility_pod(order)
        answer = await self._tools.cluster.stream(
            pins.user_cluster, pod, CONTAINER, command, keep, seconds=READ_SECONDS, silence=READ_SECONDS
        )
        output_of("reading the log of etcd in the utility Pod", answer)
        return bytes(read)

    async def _volume_must_be_free(self, order: UtilityPodOrder) -> None:
        pins = order.pins
        pods = await self._tools.cluster.find(POD, pins.user_cluster)
        for pod in pods:
            metadata = pod["metadata"]
            on_node = pod["spec"].get("nodeName")
            if uses_claim(pod, pins.claim) and on_node and metadata["uid"] != order.utility_uid:
                error = PreconditionFailed if metadata.get("deletionTimestamp") else VolumeTaken
                raise error(f"pod {metadata['name']} uses {pins.claim} on {on_node}, so nothing was deleted")
        if all(pod["metadata"]["uid"] != order.utility_uid for pod in pods):
            raise UtilityPodGone(f"pod {self._utility_pod(order)}, uid {order.utility_uid}, was deleted")

    def _utility_pod(self, order: UtilityPodOrder) -> str:
        return f"{self._tools.settings.utility_name_prefix}-{order.pins.ordinal}"


def belongs_to_member(log: bytes, member_id: str) -> bool:
    """Whether a log of etcd begins with this member's id: field 1 of its metadata, before the cluster's id.

    https://github.com/etcd-io/etcd/blob/1423693b34904d4c432ea534e5f85adb7a97be71/api/etcdserverpb/etcdserver.proto
    """
    number, encoded = int(member_id, 16), bytearray(b"\x08")
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*encoded, number, 0x10]) in log
