"""Helpers for tests in which a request or an activity attempt takes effect after the workflow has moved on."""

import asyncio
import uuid
from dataclasses import dataclass

from aiohttp import web

from replace_etcd.kubernetes.cluster import POD, CommandResult
from replace_etcd.kubernetes.pods.utility_pod import CONTAINER, has_started, utility_pod
from replace_etcd.kubernetes.pods.wipe import WIPE
from replace_etcd.models.steps import UtilityPodInput
from tests.support.faults.proxy import Call, Held, Passage
from tests.support.product import NAMESPACE, SETTINGS, WITHIN, ProductHarness

UTILITY = "etcd-utility-1"
WITHOUT_FLOCK = "for t in sh mv rm find stat mkdir; do ln -sf $(command -v $t) /tmp/$t; done; PATH=/tmp\n"


async def arrived(held: Held) -> None:
    """Wait until the proxy holds a request."""
    async with asyncio.timeout(WITHIN):
        await held.arrived.wait()


@dataclass
class Delayed(Held):
    """A proxy action that holds a request, and later forwards it although its sender no longer waits."""

    call: Call | None = None

    async def __call__(self, passage: Passage) -> web.StreamResponse:
        self.call = passage.call
        self.arrived.set()
        await self.gate.wait()
        await passage.to_the_end()
        self.finished.set()
        return passage.drop()

    async def act(self) -> None:
        """Forward the held request, and wait until the API server has completed it."""
        async with asyncio.timeout(WITHIN):
            await arrived(self)
            self.gate.set()
            await self.finished.wait()


class StaleUtilityPod:
    """A utility Pod that mounts the volume of a running member: the worst case for a stale wipe."""

    def __init__(self, product: ProductHarness, uid: str, run: str) -> None:
        self._product = product
        self.uid = uid
        self._run = run

    async def shell(self, script: str, *arguments: str) -> CommandResult:
        """Run a shell script in the pod."""
        command = ["/bin/sh", "-c", script, "sh", *arguments]
        return await self._product.cluster.execute(NAMESPACE, UTILITY, CONTAINER, command, seconds=30)

    async def wipe(self, *, uid: str = "", inode: str = "", flock: bool = True) -> int:
        """Run the wipe script and return its exit code; `flock=False` imitates an image without flock."""
        arguments = ("/var/lib/etcd", uid or self.uid, self._run, inode, uuid.uuid4().hex)
        without = "" if flock else WITHOUT_FLOCK
        return (await self.shell(without + WIPE, *arguments)).exit_code

    async def inode(self) -> str:
        """Return the current inode of `member/`."""
        return (await self.shell("stat -c %i /var/lib/etcd/member")).stdout.strip()

    async def files(self) -> str:
        """List the data directory."""
        return (await self.shell("ls -A /var/lib/etcd")).stdout.strip()

    async def delete(self) -> None:
        """Delete the pod, and wait until it is gone."""
        await self._product.cluster.delete(POD, UTILITY, NAMESPACE, uid=self.uid)
        await self._product.cluster.wait_for(POD, UTILITY, NAMESPACE, lambda pod: pod is None, seconds=60)


async def recreate_utility_pod(product: ProductHarness, input: UtilityPodInput) -> StaleUtilityPod:
    """Create the utility Pod of an earlier step again, and wait until it has started."""
    run = input.fence.first_run_id
    manifest = utility_pod(input.target, SETTINGS, run, input.fence.generation)
    made = await product.cluster.create(POD, manifest, NAMESPACE)
    await product.cluster.wait_for(POD, UTILITY, NAMESPACE, has_started, seconds=60)
    return StaleUtilityPod(product, made["metadata"]["uid"], run)
