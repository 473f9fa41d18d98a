"""The first half of a snapshot's transfer: from a survivor, over the network, to an emptyDir of the utility Pod.

No large file is written in a survivor's pod, because a full volume there would lose the quorum. A command outlives its
exec connection, so each command has its own timeout, and each attempt first kills the commands of earlier attempts and
removes their files (docs/contract.md, Fencing, 7).
"""

from functools import partial

from replace_etcd.cluster import POD, CommandResult, Sink
from replace_etcd.errors import CommandFailed, NotStarted, OutcomeUnknown, PreconditionFailed, SnapshotDamaged
from replace_etcd.etcd.client import EXEC_MARGIN_SECONDS, output_of
from replace_etcd.etcd.etcdctl import ENDPOINT_STATUS, etcdctl, parse_status
from replace_etcd.etcd.survivors import container_runs
from replace_etcd.kubernetes.pods.gated_pod import pod_with_utility_container
from replace_etcd.kubernetes.pods.utility_pod import (
    CONTAINER,
    SCRATCH,
    access_in_utility_pod,
)
from replace_etcd.models.failure import as_line
from replace_etcd.models.steps import SnapshotInput, SnapshotToCopy
from replace_etcd.models.target import Survivor
from replace_etcd.runtime.read_time import seconds_to_read
from replace_etcd.snapshot.file import DIGEST, SnapshotStatus, free_bytes, parse_snapshot_status
from replace_etcd.snapshot.transfer import UNLIMITED_SECONDS, Meter, download, while_it_grows
from replace_etcd.toolbox import Toolbox

PREPARE_SECONDS = 30
PROBE_SECONDS = 3
READ_SECONDS = 900
"""For a command that reads the whole file from the node's disk; the time for the file's size is added."""
SILENCE_SECONDS = 30.0
NOT_THE_POD = 21
# $1 directory of the files, $2 uid of the Pod. A .pid file has the pid of an attempt's command. Pids are reused, so the
# command line must also contain the attempt's token.
PREPARE = r"""
set -u
[ "${POD_UID:-}" = "$2" ] || exit 21
for mark in "$1"/*.pid; do
  [ -e "$mark" ] || continue
  attempt=${mark##*/} pid=$(cat "$mark")
  case $(tr '\0' ' ' 2>/dev/null <"/proc/$pid/cmdline") in *"${attempt%%.*}"*) ;; *) continue ;; esac
  kill "$pid"
  for _ in 1 2 3 4 5; do kill -0 "$pid" 2>/dev/null || break; sleep 1; done
done
find "$1" -mindepth 1 -maxdepth 1 -type f -exec rm -f '{}' +
df -Pk "$1"
"""
# $1 .pid file, $2 seconds, then the command; `exec` keeps the pid.
LIMITED = r"""
mark=$1 limit=$2
shift 2
echo "$$" >"$mark"
if timeout 1 sh -c : 2>/dev/null; then exec timeout "$limit" "$@"; fi
exec "$@"
"""
# 3.6 has `snapshot status` in etcdutl only, 3.4 in etcdctl only.
STATUS = r"""
set -eu
stat -c %s "$1"
if command -v etcdutl >/dev/null 2>&1; then exec etcdutl snapshot status "$1" -w json; fi
exec etcdctl snapshot status "$1" -w json
"""
# Prints the SHA-256 of the database, which has whole pages, and the one that etcd has appended.
CHECKSUMS = rf"""
for tool in dd od sha256sum tail tr; do command -v $tool >/dev/null || exit 0; done
set -e
dd if="$1" bs=4096 count=$(($(stat -c %s "$1") / 4096)) 2>/dev/null | sha256sum
tail -c {DIGEST} "$1" | od -An -v -tx1 | tr -d ' \n'
"""
SIZE = 'stat -c %s "$1" 2>/dev/null || echo 0'


class SnapshotInPod:
    """One attempt's snapshot file in the utility Pod, named after the attempt's token."""

    def __init__(self, tools: Toolbox, input: SnapshotInput, token: str) -> None:
        self._tools = tools
        self._input = input
        self._pid_file = f"{SCRATCH}/{token}.pid"
        self.path = f"{SCRATCH}/{token}.db"

    async def clean_up(self) -> int:
        """Kill the commands of earlier attempts and remove their files; return the free bytes."""
        command = ["/bin/sh", "-c", PREPARE, "sh", SCRATCH, self._input.utility_uid]
        answer = await self._execute(command, PREPARE_SECONDS)
        if answer.exit_code == NOT_THE_POD:
            raise PreconditionFailed("the utility Pod was replaced by another one")
        output = output_of(f"cleaning up {SCRATCH} in the utility Pod", answer)
        try:
            return free_bytes(output)
        except ValueError as error:
            raise CommandFailed("df -Pk", answer.exit_code, str(error)) from error

    async def reachable_url(self, survivor: Survivor) -> str:
        """Return the first client URL at which the utility Pod reaches this survivor; `CommandFailed` if none works.

        The URLs are probed first because `snapshot save` would hang on an unreachable URL.
        """
        if len(survivor.client_urls) == 1:
            return survivor.client_urls[0]
        access = access_in_utility_pod(self._input.target, self._tools.settings)
        failures = []
        for url in survivor.client_urls:
            command = etcdctl(ENDPOINT_STATUS, access, endpoint=url, seconds=PROBE_SECONDS)
            answer = await self._execute(command, PROBE_SECONDS)
            if answer.exit_code != 0:
                failures.append(f"{url}: {' '.join(answer.stderr.strip().splitlines()[-2:])}")
            elif (member := parse_status(answer.stdout).member_id) != survivor.member_id:
                failures.append(f"{url}: member {member} answers")
            else:
                return url
        raise CommandFailed(
            f"etcdctl endpoint status at each client URL of {survivor.pod}", 1, as_line(*failures)
        )

    async def save(self, endpoint: str, size: int = 0) -> None:
        """Run `etcdctl snapshot save` against a survivor's client URL; `size` is that of its database."""
        access = access_in_utility_pod(self._input.target, self._tools.settings)
        command = etcdctl(
            ["snapshot", "save", self.path], access, endpoint=endpoint, seconds=UNLIMITED_SECONDS
        )
        what = f"etcdctl snapshot save from {endpoint}"

        async def save() -> None:
            output_of(what, await self._execute(self._limited(command, UNLIMITED_SECONDS), UNLIMITED_SECONDS))

        await while_it_grows(save(), partial(self._size_of, f"{self.path}.part"), Meter(what, size))

    async def size(self) -> int:
        """Return the size of the file."""
        return await self._size_of(self.path)

    async def status(self) -> tuple[int, SnapshotStatus]:
        """Return the size of the file, and its `snapshot status`."""
        size, _, status = (await self._read("snapshot status", STATUS)).partition("\n")
        return int(size), parse_snapshot_status(status)

    async def verify(self) -> bool:
        """Raise `SnapshotDamaged` unless the file matches its checksum. Return False if the image cannot tell."""
        words = (await self._read("sha256sum", CHECKSUMS)).split()
        if words and words[0] != words[-1]:
            raise SnapshotDamaged(f"{self.path} does not match the checksum that etcd appended")
        return bool(words)

    async def stream(self, sink: Sink) -> None:
        """Pass the file to the sink."""
        meter = Meter("receiving the snapshot", await self.size())
        stream = partial(
            self._tools.cluster.stream, *self._container(), seconds=UNLIMITED_SECONDS, silence=SILENCE_SECONDS
        )
        await download(stream, self.path, sink, meter)

    async def _size_of(self, path: str) -> int:
        return int(
            output_of("stat", await self._execute(["/bin/sh", "-c", SIZE, "sh", path], PREPARE_SECONDS))
        )

    async def _read(self, what: str, script: str) -> str:
        """Run a script on the file. Each has its own .pid file, because such scripts run at the same time."""
        pid_file = f"{self.path}.{what.rsplit(maxsplit=1)[-1]}.pid"
        seconds = READ_SECONDS + seconds_to_read(self._input.target.database_bytes)
        limited = self._limited(["/bin/sh", "-c", script, "sh", self.path], seconds, pid_file)
        return output_of(what, await self._execute(limited, seconds))

    def _limited(self, command: list[str], seconds: float, pid_file: str = "") -> list[str]:
        return ["/bin/sh", "-c", LIMITED, "sh", pid_file or self._pid_file, f"{seconds:.0f}", *command]

    def _container(self) -> tuple[str, str, str]:
        target = self._input.target
        return target.user_cluster, pod_with_utility_container(target, self._tools.settings), CONTAINER

    async def _execute(self, command: list[str], seconds: float) -> CommandResult:
        limit = seconds + EXEC_MARGIN_SECONDS
        return await self._tools.cluster.execute(*self._container(), command, seconds=limit)


async def send(tools: Toolbox, source: SnapshotToCopy, sink: Sink, meter: Meter) -> None:
    """Pass the rest of a verified snapshot to the sink, while the Pod's containers end and start."""

    async def stream(command: list[str], sink: Sink) -> CommandResult:
        pod = await tools.cluster.get(POD, source.pod, source.user_cluster)
        if pod is None or pod["metadata"]["uid"] != source.pod_uid:
            raise PreconditionFailed(f"pod {source.pod} was deleted, and the snapshot with that Pod")
        container = next((each for each in source.containers if container_runs(pod, each)), CONTAINER)
        place = (source.user_cluster, source.pod, container)
        try:
            return await tools.cluster.stream(
                *place, command, sink, seconds=UNLIMITED_SECONDS, silence=SILENCE_SECONDS
            )
        except NotStarted as error:
            raise OutcomeUnknown(error.failure) from error

    await download(stream, source.path_in_pod, sink, meter)
