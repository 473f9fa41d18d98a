"""What the seeds of one lab share: the nodes and the registry."""

import asyncio
from contextlib import asynccontextmanager

from lab.binaries import etcd_assets, etcd_folder
from lab.fixture.names import NODES
from lab.nodes import images
from lab.observe import is_ready
from lab.real_nodes.images import DISTROLESS, like_the_original
from lab.real_nodes.models import Image, Reset
from tests.nodes import chart
from tests.nodes.on_call.manifests import MOUNT, RESERVED, image_of
from tests.support.backends.real_nodes import eventually

SLOW = "slow"
"""A file on a member's volume, with which the image `slow` takes as long to start as etcd with a large database."""
SLOW_ETCD = f'#!/bin/sh\n[ ! -e {MOUNT}/{SLOW} ] || sleep 10\nexec /opt/etcd/etcd "$@"\n'


def releases():
    """The folder of each version of etcd, oldest first. 3.4 has no serializable probe."""
    folders = [folder for folder in etcd_assets() if not folder.name.startswith("3.4.")]
    return {folder.name: folder for folder in folders} or {"3.5.1": etcd_folder()}


class Ground:
    def __init__(self, backend, kube, directory):
        self.backend = backend
        self.lab = backend.lab
        self.kube = kube
        self.directory = directory
        self._free_nodes = asyncio.Queue()
        self._publishing = asyncio.Lock()
        self._published = set()

    async def prepare(self):
        """Empty the lab, and reserve its spare nodes."""
        await self.backend.reset(Reset(empty=True))
        for node in await self.kube.list("nodes"):
            if (name := node["metadata"]["name"]) not in NODES:
                await self._reserve(name)

    async def _reserve(self, node):
        spec = {"unschedulable": None, "taints": [{"key": RESERVED, "effect": "NoSchedule"}]}
        await self.kube.patch("nodes", node, {"spec": spec})
        self._free_nodes.put_nowait(node)

    @asynccontextmanager
    async def own_node(self):
        """A node that no other seed uses within the block. Afterwards it runs and takes pods again."""
        node = await self._free_nodes.get()
        try:
            yield node
        finally:
            await self.lab.power_on(node)
            await eventually(lambda: self.is_ready(node), f"{node} to be Ready")
            await self._reserve(node)

    async def is_ready(self, node):
        return is_ready(await self.kube.get("nodes", node))

    async def publish(self, installation):
        name = image_of(installation)
        async with self._publishing:
            if name not in self._published:
                await self.lab.publish_image(self._image(name, installation))
                self._published.add(name)

    def _image(self, name, installation):
        etcd = releases()[installation.release]
        if installation.scripts == "bitnami":
            return like_the_original(f"{images.BITNAMI}any", etcd).model_copy(update={"name": name})
        if installation.scripts == "hook":
            files = {
                f"{chart.SCRIPTS}/entrypoint.sh": self._script("entrypoint.sh", chart.ENTRYPOINT),
                f"{chart.SCRIPTS}/prestop.sh": self._script("prestop.sh", chart.PRE_STOP),
            }
            return Image(name=name, etcd=etcd, files=files, entrypoint=list(files)[:1])
        if installation.image == "slow":
            program = images.tools(DISTROLESS, etcd)[0]
            files = {program.target: self._script("etcd", SLOW_ETCD), "/opt/etcd/etcd": program.source}
            return Image(name=name, etcd=etcd, files=files)
        return Image(name=name, etcd=etcd, tools="none" if installation.image == "distroless" else "debian")

    def _script(self, name, text):
        (self.directory / name).write_text(text)
        return self.directory / name
