"""Real file systems for the scripts that run on etcd's volume, in a mount namespace that ends with the test."""

import os
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from replace_etcd.kubernetes.cluster import CommandResult
from replace_etcd.kubernetes.pods.utility_pod import DATA
from replace_etcd.kubernetes.pods.wipe import Mode, wipe_command
from replace_etcd.models.target import ReplacementTarget

AS_USER = ["setpriv", "--reuid=1001", "--regid=1001", "--clear-groups"]
WITHOUT_CAPABILITIES = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"]
TOOLS = "/var/lib/tools"
LOG = f"{0:016x}-{0:016x}.wal"
MEMBER = f"mkdir -p member/snap member/wal && echo old >member/snap/db && echo old >member/wal/{LOG}"


class Volume:
    """A file system at the path where the utility Pod mounts the claim.

    It also stands in for the admin cluster's exec.
    """

    def __init__(self, holder: int, folder: Path, path: str) -> None:
        self._enter = ["nsenter", f"--target={holder}", "--mount"]
        self._folder = folder
        self.path = path
        self.user: list[str] = []

    def prepare(self, script: str) -> str:
        """Run a script as root with the host's tools, in the root of the volume."""
        command = [*self._enter, "sh", "-ec", f"mkdir -p {DATA}; cd {DATA}; {script}"]
        done = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def mount(self, options: str) -> None:
        """Mount a tmpfs."""
        self.prepare(f"mount -t tmpfs -o mode=755,{options} none {DATA}")

    def mount_ext4(self, size: str, options: str = "") -> None:
        """Mount an ext4 without reserved blocks."""
        image = shlex.quote(str(self._folder / "ext4"))
        self.prepare(
            f"truncate -s {size} {image}; mkfs.ext4 -qF -m0 {options} {image}; mount -o loop {image} {DATA}"
        )

    def run(self, command: list[str]) -> CommandResult:
        """Run a command as the Pod would."""
        shell = f"{TOOLS}/sh" if self.path == TOOLS else command[0]
        variables = ["env", "-i", f"PATH={self.path}", "POD_UID=uid", "RUN_TOKEN=run"]
        words = [*self._enter, *self.user, *variables, shell, *command[1:]]
        done = subprocess.run(words, capture_output=True, text=True, errors="replace", check=False)
        return CommandResult(done.stdout, done.stderr, done.returncode)

    async def execute(self, namespace, pod, container, command, *, seconds) -> CommandResult:
        return self.run(command)

    def wipe(self, target: ReplacementTarget, attempt: str = "t", **options: bool) -> CommandResult:
        """Run the wipe with the inode that its dry run found, as the activities do."""
        inode = self.run(wipe_command(target, Mode.TRY, uid="uid", run="run", token=attempt)).stdout.strip()
        return self.run(
            wipe_command(target, Mode.WIPE, uid="uid", run="run", token=attempt, inode=inode, **options)
        )

    def files(self) -> list[str]:
        """Return every path on the volume."""
        return sorted(self.prepare("find . -mindepth 1 ! -name lost+found -printf '%P\\n'").splitlines())

    def state(self) -> str:
        """Return everything that a change of a file or a directory would alter."""
        return self.prepare("find . -mindepth 1 -printf '%P %i %s %m %T@ %C@\\n' | sort")


@contextmanager
def private_volume(folder: Path, tools: str) -> Iterator[Volume]:
    """Yield a volume on which nothing is mounted yet; `tools` is `host` or `busybox`."""
    script = "mount -t tmpfs -o mode=755 none /var/lib && echo mounted && exec cat"
    command = ["unshare", "--mount", "--propagation=private", "sh", "-c", script]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == "mounted\n"
        volume = Volume(holder.pid, folder, os.environ["PATH"] if tools == "host" else TOOLS)
        if tools == "busybox":
            volume.prepare(f"mkdir {TOOLS}; {shutil.which('busybox')} --install -s {TOOLS}")
        yield volume
