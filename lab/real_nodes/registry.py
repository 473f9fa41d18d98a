"""The image registry of a lab, which acts as every registry host that occurs in the name of a published image.

The nodes really pull, so `imagePullPolicy` works, and an unpublished image ends in ImagePullBackOff with containerd's
own error: "not found" for a host that the lab serves, "no such host" for any other host.
"""

import asyncio
from collections.abc import Sequence
from pathlib import Path

from aiohttp import web

from lab.real_nodes.images import MANIFEST, ImageBuilder
from lab.real_nodes.models import Image
from lab.real_nodes.network import GATEWAY

PORT = 5000


def full_name(name: str) -> str:
    """Complete an image's name as a container runtime does: `etcd` is `docker.io/library/etcd:latest`."""
    host, slash, _ = name.partition("/")
    if not slash:
        name = f"docker.io/library/{name}"
    elif "." not in host and ":" not in host and host != "localhost":
        name = f"docker.io/{name}"
    return name if ":" in name.rpartition("/")[2] else f"{name}:latest"


class Registry:
    """The part of the OCI distribution API that a pull needs."""

    def __init__(self, directory: Path) -> None:
        self.hosts = directory / "hosts"
        """containerd's `config_path`, which it reads again for each pull."""
        self.digests: dict[str, str] = {}
        """The manifest digest of each published image, by the image's full name."""
        self._builder = ImageBuilder(directory / "blobs")
        self._runner: web.AppRunner | None = None

    async def start(self) -> None:
        """Listen on the lab's bridge."""
        self.hosts.mkdir(parents=True)
        application = web.Application()
        application.router.add_get("/v2/{repository:.+}/manifests/{reference}", self._manifest)
        application.router.add_get("/v2/{repository:.+}/blobs/{digest:sha256:[0-9a-f]+}", self._blob)
        self._runner = web.AppRunner(application, access_log=None, shutdown_timeout=0.1)
        await self._runner.setup()
        await web.TCPSite(self._runner, GATEWAY, PORT).start()

    async def stop(self) -> None:
        """Stop listening."""
        if self._runner is not None:
            await self._runner.cleanup()

    async def publish(self, image: Image) -> None:
        """Build an image and serve it under its name."""
        name = full_name(image.name)
        self.digests[name] = (await asyncio.to_thread(self._builder.build, image)).digest
        host = self.hosts / name.partition("/")[0]
        if not host.exists():
            host.mkdir()
            (host / "hosts.toml").write_text(f'server = "http://{GATEWAY}:{PORT}"\n[host]\n')

    async def publish_only(self, images: Sequence[Image]) -> None:
        """Publish these images, and withdraw all others."""
        for image in images:
            await self.publish(image)
        for name in self.digests.keys() - {full_name(image.name) for image in images}:
            self.withdraw(name)

    def withdraw(self, name: str) -> None:
        """Stop serving an image; the nodes keep their copies."""
        if self.digests.pop(full_name(name), None) is None:
            raise LookupError(f"the registry has no image {name}; it has {', '.join(sorted(self.digests))}")

    async def _manifest(self, request: web.Request) -> web.Response:
        repository, reference = request.match_info["repository"], request.match_info["reference"]
        digest = self.digests.get(f"{request.query.get('ns')}/{repository}:{reference}", reference)
        if digest not in self.digests.values():
            raise web.HTTPNotFound
        content = (self._builder.folder / digest).read_bytes()
        return web.Response(body=content, content_type=MANIFEST, headers={"Docker-Content-Digest": digest})

    async def _blob(self, request: web.Request) -> web.FileResponse:
        return web.FileResponse(self._builder.folder / request.match_info["digest"])
