"""Finds out, before a replacement wipes a volume, whether the survivors have the history that is on that volume.

Two wiped members can form a new cluster under the old ID, beside a failed member that has the only real data.
"""

import base64
import json
from collections.abc import AsyncIterator

from temporalio import activity

from replace_etcd.cluster import Object
from replace_etcd.errors import CommandFailed
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.models.recovery import RecoveryMember, RecoveryTarget
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.recovery import wal
from replace_etcd.recovery.database import revision_of
from replace_etcd.recovery.files import read_databases, read_files, requests_of
from replace_etcd.recovery.history import Files, Part
from replace_etcd.recovery.volume import MemberVolume
from replace_etcd.toolbox import Toolbox

LAST_ENTRIES, QUESTIONS = 200, 8


async def survivors_have_history(tools: Toolbox, target: ReplacementTarget, pod: Object) -> bool | None:
    """Return whether the survivors have the writes on the volume that this Pod mounts; None if that cannot be known."""
    fields = target.model_dump(include={"user_cluster", "data_path", "log_path"})
    member = RecoveryMember.model_construct(pod=target.replica, **fields)
    volume = MemberVolume(tools, RecoveryTarget.model_construct(token="", **fields), member, pod)
    try:
        files, names = await read_databases(volume, leaves=1)
        if not files.databases and names:
            (files,) = await read_files([volume], {})
    except CommandFailed as error:
        activity.logger.warning(f"the failed member's data cannot be read: {error}")
        return None
    if not files.has_data:
        return True
    asked = 0
    async for key, value, revision in _writes(volume, files):
        verdict = await _have_write(Survivors(tools), target, key, value, revision)
        if verdict is not None or (asked := asked + 1) == QUESTIONS:
            return verdict
    return None


async def _writes(volume: MemberVolume, files: Files) -> AsyncIterator[tuple[bytes, bytes, int]]:
    """Yield keys with their values and revisions, the most telling first. A log knows no revision, which is then 0."""
    for database in files.databases[:1]:
        for key, change in filter(None, (database.newest_put, database.oldest)):
            strings = wal.fields_of(change)[1]
            if 5 in strings:
                yield strings[1], strings[5], revision_of(key)
    for entries in files.log.stretches[-1:]:
        part = Part(entries, max(entries.first, entries.last - LAST_ENTRIES), entries.last)
        puts = {
            key: value
            async for request in requests_of(part, volume, files.log)
            for key, value in wal.puts_in(request)
        }
        for key, value in reversed(puts.items()):
            yield key, value, 0


async def _have_write(
    survivors: Survivors, target: ReplacementTarget, key: bytes, value: bytes, revision: int
) -> bool | None:
    """After a compaction, or without the revision, only a key that nobody has changed since can tell."""
    if not (key.isascii() and key.decode().isprintable()):
        return None
    for at in dict.fromkeys((revision, 0)):
        answer = await survivors.run_in_any(target, ["get", "-w", "json", f"--rev={at}", "--", key.decode()])
        if "future revision" in answer.stderr:
            return False
        if not answer.exit_code:
            (found,) = json.loads(answer.stdout).get("kvs") or [{}]
            is_same = base64.b64decode(found.get("value", "")) == value and revision in (
                0,
                found.get("mod_revision"),
            )
            is_certain = is_same or at or found.get("mod_revision", revision + 1) <= revision
            return is_same if is_certain else None
    return None
