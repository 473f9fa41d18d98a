"""Searches the whole of a volume for etcd's files that its member has not found. Nothing is written.

A member that looks new may have earlier data elsewhere on its volume, as after a change of its data directory. A
recovery that repairs the pod template searches for such *traces* before it lets etcd start without data. The search
runs in a Pod of the run, which mounts the volume at `DATA`.
"""

import posixpath
from collections.abc import Collection
from dataclasses import dataclass

from replace_etcd.kubernetes.pods.utility_pod import DATA
from replace_etcd.recovery.volumes.files import has_users, read_databases
from replace_etcd.recovery.volumes.volume import MemberVolume

FIND = r"""
cd "$1"
find . -name lost+found -prune -o -type f -size +0 \
  \( -name '*-*.wal' -o -name db -o -name 'db-*' -o -name '*.db' -o -name '*.db.*' -o -name '*snapshot*' \) -print
"""


@dataclass(frozen=True)
class Searched:
    """The result of searching one volume, as paths below the volume's root."""

    logs: Collection[str] = ()
    """Every directory with a write-ahead log."""
    traces: Collection[str] = ()
    """The data directories, logs and snapshots that may have earlier data."""
    why_not: str = ""
    """Why the volume could not be searched."""


async def search(volume: MemberVolume, in_use: Collection[str]) -> Searched:
    """Return the logs on a volume, and the traces of earlier data.

    Files in the directories `in_use` are no traces, because even a member that has never served has a database and a
    log. The member's own database is a trace all the same if it has data or users, or cannot be read.
    """
    listed = await volume.shell("searching the volume", FIND, DATA)
    paths = [*map(posixpath.normpath, listed.splitlines())]
    others = [path for path in paths if posixpath.dirname(path) not in in_use]
    traces = {*map(_trace_of, others)}
    files, _ = await read_databases(volume)
    # etcd decides by its log alone whether it is new, so a member that looks new may have a database with data.
    if files.has_data or files.is_unreadable or await has_users(files):
        traces.add(posixpath.normpath(f"{volume.member.data_path}/member/snap/db"))
    return Searched({posixpath.dirname(path) for path in paths if path.endswith(".wal")}, sorted(traces))


def _trace_of(path: str) -> str:
    """Return the path to report for a file: its `member` directory, its log directory, or else the file itself."""
    directory = posixpath.dirname(path)
    if f"/{directory}".endswith(("/member/wal", "/member/snap")):
        return posixpath.dirname(directory)
    return directory if directory and path.endswith(".wal") else path
