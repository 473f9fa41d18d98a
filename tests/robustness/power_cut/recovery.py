"""Runs the product's own reading, choice and restore on directories, in place of recovery Pods."""

import asyncio
from contextlib import AsyncExitStack, suppress

from replace_etcd.errors import NotYet
from replace_etcd.models.plan import Findings
from replace_etcd.recovery.examination import Examination
from replace_etcd.recovery.opened_copy import delete_copies
from replace_etcd.recovery.source import Reader
from replace_etcd.recovery.source_snapshot import save_source
from replace_etcd.recovery.volume import SOURCE, MemberVolume
from tests.robustness.power_cut.recording import Cluster
from tests.support.volume_directories import member_volumes


async def recover(release, directory, size, session, wanted=None):
    """Return the examination and, if it has a source, the keys that a restored member serves."""
    with suppress(NotYet):  # a port was taken, and Temporal would try again
        return await _attempt(release, directory, size, session, wanted)
    return await _attempt(release, directory, size, session, wanted)


async def _attempt(release, directory, size, session, wanted):
    tools, target, volumes = member_volumes(release, directory, size)
    async with AsyncExitStack() as stack:
        await asyncio.gather(*map(delete_copies, volumes))
        found = Examination(
            Reader(target, tools.settings, stack), [each.pod for each in target.members], wanted
        )
        await found.read(volumes, {})
        if found.source is None:
            return found, None
        target = target.model_copy(
            update={"candidates": [*found.candidates.values()], "source": found.source}
        )
        target = await save_source(target, found.reader.copies[found.source.name], Findings())
    volume = MemberVolume(tools, target, target.member(found.source.name))
    await volume.prepare("attempt", await volume.size_of(SOURCE))
    restored = (
        directory / f"{volume.member.pod}/volume/.replace-etcd-recovery-{volume.member.pod}/restored/new"
    )
    async with Cluster(release, 1, session).running({0: restored}, "--force-new-cluster") as cluster:
        return found, await cluster.keys()
