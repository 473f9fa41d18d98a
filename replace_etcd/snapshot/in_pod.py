"""The first half of a snapshot's transfer: from a survivor, over the network, to an emptyDir of the utility Pod.

No large file is written in a survivor's pod, because a full volume there would lose the quorum. A command outlives its
exec connection, so each command has its own timeout, and each attempt first kills the commands of earlier attempts and
removes their files (docs/contract.md, Fencing, 7).
"""

from replace_etcd.cluster import CommandResult, Sink
from replace_etcd.errors import CommandFailed, PreconditionFailed, SnapshotDamaged
from replace_etcd.etcd.client import EXEC_MARGIN_SECONDS, output_of
from replace_etcd.etcd.etcdctl import ENDPOINT_STATUS, etcdctl, parse_status
from replace_etcd.kubernetes.pods.gated_pod import pod_with_utility_container
from replace_etcd.kubernetes.pods.utility_pod import (
    CONTAINER,
    SCRATCH,
    access_in_utility_pod,
)
from replace_etcd.models.failure import as_line
from replace_etcd.models.steps import SnapshotInput
from replace_etcd.models.target import Survivor
from replace_etcd.snapshot.file import SnapshotStatus, free_bytes, parse_snapshot_status
from replace_etcd.toolbox import Toolbox

PREPARE_SECONDS = 30
PROBE_SECONDS = 3
SAVE_SECONDS = 600
STATUS_SECONDS = 180
STREAM_SECONDS = 900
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
  case $(tr '\0' ' ' 2>/dev/null <"/proc/$pid/cmdline") in *"${attempt%.pid}"*) ;; *) continue ;; esac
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

    async def save(self, endpoint: str) -> None:
        """Run `etcdctl snapshot save` against a survivor's client URL."""
        access = access_in_utility_pod(self._input.target, self._tools.settings)
        command = etcdctl(["snapshot", "save", self.path], access, endpoint=endpoint, seconds=SAVE_SECONDS)
        answer = await self._execute(self._limited(command, SAVE_SECONDS), SAVE_SECONDS)
        output_of(f"etcdctl snapshot save from {endpoint}", answer)

    async def status(self) -> tuple[int, SnapshotStatus]:
        """Return the size of the file, and its `snapshot status`."""
        command = ["/bin/sh", "-c", STATUS, "sh", self.path]
        limited = self._limited(command, STATUS_SECONDS, f"{self.path}.pid")  # it runs beside `stream`
        answer = await self._execute(limited, STATUS_SECONDS)
        size, _, status = output_of("snapshot status", answer).partition("\n")
        return int(size), parse_snapshot_status(status)

    async def stream(self, sink: Sink) -> None:
        """Pass the file to the sink."""
        answer = await self._tools.cluster.stream(
            *self._container(),
            self._limited(["cat", self.path], STREAM_SECONDS),
            sink,
            seconds=STREAM_SECONDS + EXEC_MARGIN_SECONDS,
            silence=SILENCE_SECONDS,
        )
        if answer.exit_code != 0:
            raise SnapshotDamaged(
                f"reading {self.path} in the utility Pod ended with exit code {answer.exit_code}",
                said=answer.stderr.strip(),
            )

    def _limited(self, command: list[str], seconds: int, pid_file: str = "") -> list[str]:
        return ["/bin/sh", "-c", LIMITED, "sh", pid_file or self._pid_file, str(seconds), *command]

    def _container(self) -> tuple[str, str, str]:
        target = self._input.target
        return target.user_cluster, pod_with_utility_container(target, self._tools.settings), CONTAINER

    async def _execute(self, command: list[str], seconds: int) -> CommandResult:
        limit = seconds + EXEC_MARGIN_SECONDS
        return await self._tools.cluster.execute(*self._container(), command, seconds=limit)
