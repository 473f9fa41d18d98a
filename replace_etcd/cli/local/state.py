"""The private directory in which local mode keeps everything about one Kubernetes cluster."""

import asyncio
import fcntl
import hashlib
import os
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from replace_etcd.cli.local import LocalError
from replace_etcd.cli.local.server_host import QUEUES
from replace_etcd.kubernetes.cluster import NAMESPACE, AdminCluster
from replace_etcd.models.errors import Forbidden, ReplacementError
from replace_etcd.runtime.files import PRIVATE_FOLDER, close_to_others
from replace_etcd.runtime.waiting import waiting_for
from replace_etcd.settings import state_directory

LEAST_FREE_BYTES = 2**20
KNOWN_CLUSTER_SECONDS = 5.0
"""After this time without a response, the cluster that was last seen at the address is assumed."""


@dataclass(frozen=True)
class State:
    """The state directory of one cluster.

    Each replacement has a task queue of its own, so that a command's worker advances no other run. The queue's file
    exists until its runs have ended, and is locked by the command that attends them.
    """

    directory: Path

    @property
    def audit(self) -> str:
        """The URL of the audit database."""
        return f"sqlite:///{self.directory / 'audit.db'}"

    @property
    def snapshots(self) -> Path:
        """The directory of snapshots, with a folder for each namespace."""
        return self.directory / "snapshots"

    @property
    def is_full(self) -> bool:
        """Whether the file system has no room for Temporal's next write. Temporal's errors do not say so."""
        return shutil.disk_usage(self.directory).free < LEAST_FREE_BYTES

    def lock_queue(self, task_queue: str) -> IO[bytes] | None:
        """Lock a task queue until the returned file is closed or the process ends; None if it is locked already."""
        file = (self.directory / QUEUES / task_queue).open("ab")
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            file.close()
            return None
        return file

    def is_attended(self, task_queue: str) -> bool:
        """Whether a command has locked the task queue."""
        try:
            with (self.directory / QUEUES / task_queue).open("rb") as file:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except OSError as error:
            return isinstance(error, BlockingIOError)
        return False

    def forget_queue(self, task_queue: str) -> None:
        """Note that all runs of the task queue have ended."""
        (self.directory / QUEUES / task_queue).unlink(missing_ok=True)


async def state_of(cluster: AdminCluster, address: str) -> State:
    """Find or create the state of a cluster. `address` is its server and certificate authority in the kubeconfig.

    The directory is named after the UID of `kube-system`, since names of contexts and addresses of tunnels change. If
    that namespace may not be read, or the API server is down, a hash of the address finds the directory instead.
    """
    root, digest = state_directory() / "local", hashlib.sha256(address.encode()).hexdigest()[:32]
    try:
        _make_private(root, root / "addresses")
        last_seen = root / "addresses" / digest
        known = last_seen.read_text() if last_seen.exists() else ""
        name = await _uid_of(cluster, is_known=bool(known)) or known or f"address-{digest}"
        state = State(root / name)
        _make_private(state.directory, state.directory / QUEUES, state.snapshots)
        if name != known:
            last_seen.write_text(name)
        for path in (root.parent, *root.parent.glob("audit.db*"), last_seen, *state.directory.iterdir()):
            close_to_others(path)
    except OSError as error:
        raise LocalError(
            f"the state directory cannot be used: {error}; set XDG_STATE_HOME to a directory of your own"
        ) from error
    return state


async def _uid_of(cluster: AdminCluster, *, is_known: bool) -> str:
    try:
        async with asyncio.timeout(KNOWN_CLUSTER_SECONDS if is_known else None):
            with waiting_for("the API server to identify the cluster"):
                found = await cluster.get(NAMESPACE, "kube-system")
    except Forbidden:
        return ""
    except (ReplacementError, TimeoutError) as error:
        if is_known:
            return ""
        raise LocalError(f"the API server cannot be used: {error}") from error
    uid = found.uid if found else ""
    return uid if uid.replace("-", "").isalnum() else ""  # it becomes a file name


def _make_private(*directories: Path) -> None:
    for directory in directories:
        directory.mkdir(mode=PRIVATE_FOLDER, parents=True, exist_ok=True)
        if directory.stat().st_uid != os.geteuid():
            raise PermissionError(f"{directory} belongs to another user")
        directory.chmod(PRIVATE_FOLDER)
        if directory.stat().st_mode & 0o077:
            raise PermissionError(f"the file system of {directory} does not keep other users out")
