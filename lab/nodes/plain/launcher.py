"""Starts a container's processes without namespaces. A container is a process group, which ends with its leader."""

import errno
import os
import re
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from pathlib import Path

from lab.nodes.container_init import HOST_FOLDERS, HOST_LINKS, HOST_SETTINGS, not_found
from lab.nodes.launcher import ContainerProcess, ExecProcess, Mount, Process, StartFailed, Stream
from lab.nodes.plain import landlock
from lab.nodes.plain.translation import OWN_HOSTS, Translation
from lab.processes import die_with_parent

OF_IMAGE = (*HOST_FOLDERS, *HOST_LINKS, *HOST_SETTINGS, "/proc")
"""What a container may read of the machine: the programs and libraries that stand in for its image."""
DEVICES = ("/dev/null", "/dev/zero", "/dev/random", "/dev/urandom")
_PLAIN_PATH = re.compile(r"[\w./+@-]+")


def is_plain(path: str) -> bool:
    """Whether a shell reads the path as one word. A translation puts paths into scripts, also outside of quotes."""
    return bool(_PLAIN_PATH.fullmatch(path))


def why_taken(mount_path: str) -> str:
    """Return why no container may use this mount path; empty if the machine has nothing there."""
    return f"this machine has its own {mount_path}" if os.path.lexists(mount_path) else ""


def why_unsafe(mount: Mount) -> str:
    """Return why a container with this mount could reach the machine's own data; empty if it could not."""
    if reason := why_taken(mount.target):
        return reason
    if not is_plain(mount.source):
        return f"a shell would misread the path {mount.source!r}"
    return ""


@dataclass(frozen=True)
class _Container:
    """What all processes of a container share."""

    mounts: list[Mount]
    address: str
    home: str
    """The container's own `HOME`, `TMPDIR` and default working directory. The path `/tmp` is not translated."""

    def translation(self, names: Mapping[str, str]) -> Translation:
        paths = {mount.target: mount.source for mount in self.mounts}
        return Translation(paths, {**names, **dict.fromkeys(OWN_HOSTS, self.address)})

    def confinement(self) -> AbstractContextManager[Callable[[], None]]:
        if not landlock.is_available():
            return nullcontext(lambda: None)
        writable = [mount.source for mount in self.mounts if not mount.read_only]
        return landlock.confinement([*OF_IMAGE, *self._mounted()], [*DEVICES, self.home, *writable])

    def _mounted(self) -> Iterator[str]:
        """A read-only folder of programs may consist of links, which lead elsewhere."""
        for mount in self.mounts:
            yield mount.source
            if mount.read_only:
                yield from (str(file) for file in Path(mount.source).glob("*") if file.is_symlink())


class _Leader(Process):
    """A container's first process."""

    def _reap(self) -> None:
        os.killpg(self.pid, signal.SIGKILL)  # until the leader is reaped, no other group can have its number
        super()._reap()


class PlainLauncher:
    """Starts the containers of all nodes of a lab, and the commands in those containers."""

    def __init__(self, names: Mapping[str, str]) -> None:
        """`names` has the address of each DNS name. Without a resolver of the lab, only commands can use a name."""
        self._names = names
        self._containers: dict[int, _Container] = {}

    async def launch(
        self,
        wanted: ContainerProcess | ExecProcess,
        *,
        stdin: Stream = subprocess.DEVNULL,
        stdout: Stream = subprocess.DEVNULL,
        stderr: Stream = subprocess.DEVNULL,
    ) -> Process:
        """Start a process, and return once the process is executing its program."""
        streams = (stdin, stdout, stderr)
        if isinstance(wanted, ExecProcess):
            container = self._containers[wanted.target]
            return Process(_spawn(wanted, container, self._names, streams, group=wanted.target))
        for mount in wanted.mounts:
            if reason := why_unsafe(mount):
                raise StartFailed(errno.EEXIST, f"mounting {mount.target} needs Linux namespaces: {reason}")
        container = _Container(wanted.mounts, wanted.network, tempfile.mkdtemp(dir=wanted.root))
        pid = _spawn(wanted, container, {}, streams, group=0)  # etcd advertises its name, and not the address
        self._containers[pid] = container
        return _Leader(pid)


def _spawn(
    wanted: ContainerProcess | ExecProcess,
    container: _Container,
    names: Mapping[str, str],
    streams: tuple[Stream, Stream, Stream],
    group: int,
) -> int:
    """Start the translated command in a process group, 0 for a new group; return the pid."""
    translate = container.translation(names).of
    variables = {name: translate(value) for name, value in wanted.env.items()}
    stdin, stdout, stderr = streams
    try:
        with container.confinement() as confine:

            def prepare() -> None:
                die_with_parent()
                confine()

            child = subprocess.Popen(
                [translate(word) for word in wanted.argv],
                env=variables | {"HOME": container.home, "TMPDIR": container.home},
                cwd=container.home if translate(wanted.cwd) == wanted.cwd else translate(wanted.cwd),
                stdin=stdin,
                stdout=stdout,
                stderr=stderr,
                process_group=group,
                preexec_fn=prepare,  # noqa: PLW1509 - system calls only
            )
    except FileNotFoundError as error:
        raise StartFailed(errno.ENOENT, not_found(wanted.argv[0])) from error
    except (OSError, subprocess.SubprocessError) as error:
        raise StartFailed(0, str(error)) from error
    child.returncode = 0  # or Popen would compete with `Process` for the exit status
    return child.pid
