"""Directories of this machine in place of recovery Pods and their volumes."""

import asyncio
import os
import shutil
import signal
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

from replace_etcd.kubernetes.cluster import CommandResult
from replace_etcd.kubernetes.pods.utility_pod import DATA, SCRATCH
from replace_etcd.models.data_volume import ClaimedVolume
from replace_etcd.models.errors import NotStarted
from replace_etcd.models.recovery import Procedure, RecoveryMember, RecoveryTarget
from replace_etcd.recovery.volumes.volume import MemberVolume
from replace_etcd.settings import Settings


class Directories:
    """Runs the commands for the recovery Pod of `etcd-N` on the directories `etcd-N/volume` and `etcd-N/scratch`."""

    def __init__(self, release, directory, **variables_of_image):
        self._environment = {"PATH": f"{release}:{os.environ['PATH']}", **variables_of_image}
        self._directory = directory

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

        def here(text):
            return text.replace(SCRATCH, f"{root}/scratch").replace(DATA, f"{root}/volume")

        words = [*map(here, command)]
        if (file := words[-1].removeprefix("--config-file=")) != words[-1]:
            await asyncio.to_thread(lambda: Path(file).write_text(here(Path(file).read_text())))
        # A Pod has its own share of the processor. Here, the lowest priority would wait for every other test.
        words = [word.replace("nice -n 19 ", "") for word in words]
        if not shutil.which(words[0], path=self._environment["PATH"]):  # etcd 3.4 has no etcdutl
            raise NotStarted(f"{words[0]}: executable file not found")
        pipe = asyncio.subprocess.PIPE
        # Cancelled in the middle of a start, asyncio would wait for the children of a script without ending them.
        starting = asyncio.create_task(
            asyncio.create_subprocess_exec(
                *words, stdin=pipe, stdout=pipe, stderr=pipe, env=self._environment, process_group=0
            )
        )

        async def send():
            async for chunk in source:
                process.stdin.write(chunk)
                await process.stdin.drain()

        async def receive():
            while chunk := await process.stdout.read(2**18):
                await sink(chunk)

        try:
            process = await asyncio.shield(starting)
            async with asyncio.timeout(seconds):
                errors, *_ = await asyncio.gather(
                    process.stderr.read(), receive(), *([send()] if source else [])
                )
                return CommandResult("", errors.decode(errors="replace"), await process.wait())
        finally:
            process = await starting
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
            volume=ClaimedVolume(name=f"data-etcd-{number}"),
            data_path="data",
        )
        for number in range(size)
    ]
    names = {"user_cluster": "tenant", "stateful_set": "etcd", "stateful_set_uid": "uid", "container": "etcd"}
    target = RecoveryTarget(
        **names, certificates_secret="", members=members, token="restored", procedure=Procedure.RESTORE
    )
    tools = SimpleNamespace(cluster=Directories(release, directory), settings=Settings())
    return tools, target, [MemberVolume(tools, target, member) for member in members]
