"""Runs the product's own reading, choice and restore on directories, in place of recovery Pods."""

import asyncio
import os
import signal
from contextlib import AsyncExitStack, suppress
from types import SimpleNamespace

from replace_etcd.cluster import CommandResult
from replace_etcd.errors import NotYet
from replace_etcd.kubernetes.pods.utility_pod import DATA, SCRATCH
from replace_etcd.models.data_volume import Claim
from replace_etcd.models.plan import Findings
from replace_etcd.models.recovery import RecoveryMember, RecoveryTarget
from replace_etcd.recovery.examination import Examination
from replace_etcd.recovery.opened_copy import delete_copies
from replace_etcd.recovery.source import Reader
from replace_etcd.recovery.source_snapshot import save_source
from replace_etcd.recovery.volume import SOURCE, MemberVolume
from replace_etcd.settings import Settings
from tests.robustness.power_cut.recording import Cluster


class Directories:
    """Runs the commands for the recovery Pod of `etcd-N` on the directories `etcd-N/volume` and `etcd-N/scratch`."""

    def __init__(self, release, directory):
        self._environment, self._directory = {"PATH": f"{release}:{os.environ['PATH']}"}, directory

    async def execute(self, namespace, pod, container, command, *, seconds):
        return await self.feed(namespace, pod, container, command, None, seconds=seconds)

    async def feed(self, namespace, pod, container, command, source, *, seconds):
        output = bytearray()

        async def keep(chunk):
            output.extend(chunk)

        ended = await self.stream(namespace, pod, container, command, keep, seconds=seconds, source=source)
        return CommandResult(output.decode(), ended.stderr, ended.exit_code)

    async def stream(self, _namespace, pod, _container, command, sink, *, seconds, silence=0, source=None):
        root = self._directory / f"etcd-{pod.rpartition('-')[2]}"
        (root / "scratch").mkdir(exist_ok=True)
        words = [word.replace(SCRATCH, f"{root}/scratch").replace(DATA, f"{root}/volume") for word in command]
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(
            *words, stdin=pipe, stdout=pipe, stderr=pipe, env=self._environment, process_group=0
        )

        async def send():
            async for chunk in source:
                process.stdin.write(chunk)
                await process.stdin.drain()

        async def receive():
            while chunk := await process.stdout.read(2**18):
                await sink(chunk)

        try:
            async with asyncio.timeout(seconds):
                errors, *_ = await asyncio.gather(
                    process.stderr.read(), receive(), *([send()] if source else [])
                )
                return CommandResult("", errors.decode(errors="replace"), await process.wait())
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.communicate()


def member_volumes(release, directory, size):
    """Return a target, and the volume of each of its members."""
    members = [
        RecoveryMember(
            pod=f"etcd-{number}",
            name=f"etcd-{number}",
            peer_url=f"http://127.0.0.1:{number + 1}",
            volume=Claim(name=f"data-etcd-{number}"),
            data_path="data",
        )
        for number in range(size)
    ]
    names = {"user_cluster": "tenant", "stateful_set": "etcd", "stateful_set_uid": "uid", "container": "etcd"}
    target = RecoveryTarget(**names, certificates_secret="", members=members, token="restored")
    tools = SimpleNamespace(cluster=Directories(release, directory), settings=Settings())
    return tools, target, [MemberVolume(tools, target, member) for member in members]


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
