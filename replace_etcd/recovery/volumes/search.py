"""Searches the whole of a volume for etcd's files that its member has not found. Nothing is written."""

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
    """What a volume has, as paths below its root."""

    logs: Collection[str] = ()
    """Every directory with a write-ahead log."""
    traces: Collection[str] = ()
    """The data directories, logs and snapshots that may have earlier data."""
    why_not: str = ""
    """Why the volume could not be searched."""


async def search(volume: MemberVolume, in_use: Collection[str]) -> Searched:
    """Search a volume. The directories `in_use` have a database and a log even if their members have never served."""
    listed = await volume.shell("searching the volume", FIND, DATA)
    paths = [*map(posixpath.normpath, listed.splitlines())]
    others = [path for path in paths if posixpath.dirname(path) not in in_use]
    traces = {*map(_place_of, others)}
    own, _ = await read_databases(volume)
    if own.has_data or own.is_unreadable or await has_users(own):  # etcd looks only for its log
        traces.add(posixpath.normpath(f"{volume.member.data_path}/member/snap/db"))
    return Searched({posixpath.dirname(path) for path in paths if path.endswith(".wal")}, sorted(traces))


def _place_of(path: str) -> str:
    directory = posixpath.dirname(path)
    if f"/{directory}".endswith(("/member/wal", "/member/snap")):
        return posixpath.dirname(directory)
    return directory if directory and path.endswith(".wal") else path
