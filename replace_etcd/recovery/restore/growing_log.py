"""Detects that a member which does not answer us still gets writes, and so is part of a quorum.

Only a quorum adds writes to a write-ahead log. A restore would lose those writes, so it must not stop such a member.
"""

from collections.abc import Collection
from contextlib import AsyncExitStack

from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.record.fence import Attempt
from replace_etcd.recovery.restore import verdicts
from replace_etcd.recovery.restore.part import restore_in
from replace_etcd.recovery.restore.source import Reader
from replace_etcd.recovery.volumes.pods import mount
from replace_etcd.steps.toolbox import Toolbox


async def must_not_get_writes(
    tools: Toolbox, attempt: Attempt, target: RecoveryTarget, silent: Collection[str]
) -> None:
    """Raise `PreconditionFailed` if the log of one of these running members has grown since the examination."""
    examined = [
        candidate
        for candidate in restore_in(target).candidates
        if candidate.name in silent and candidate.fingerprint
    ]
    async with AsyncExitStack() as stack:
        reader = Reader(target, tools.settings, stack)
        for planned in examined:
            volume = await mount(tools, attempt, target, planned.name, before_stop=True)
            if await volume.fingerprint() != planned.fingerprint:
                (files,) = await reader.read_files([volume], {})
                verdicts.must_not_have_grown(planned, files)
