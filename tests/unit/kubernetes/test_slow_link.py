"""On a slow link a ping queues behind an upload, so its pong is late."""

import asyncio
import json

import pytest
import yaml
from aiohttp import WSMsgType, web
from aiohttp.test_utils import RawTestServer

from replace_etcd.errors import OutcomeUnknown
from replace_etcd.kubernetes.client import connection
from replace_etcd.kubernetes.client.admin_cluster import connect


async def test_upload_outlasts_the_silence_that_ends_another_command(tmp_path, monkeypatch):
    monkeypatch.setattr(connection, "HEARTBEAT_SECONDS", 0.1)
    has_begun, may_end = asyncio.Event(), asyncio.Event()

    async def without_pongs(request):
        socket = web.WebSocketResponse(protocols=["v4.channel.k8s.io"], autoping=False)
        await socket.prepare(request)
        async for message in socket:
            if message.type is WSMsgType.BINARY:
                has_begun.set()
                await may_end.wait()
                await socket.send_bytes(b"\x03" + json.dumps({"status": "Success"}).encode())
                await socket.close()
        return socket

    async def chunks():
        yield b"a snapshot"

    async with RawTestServer(without_pongs) as server, asyncio.timeout(60):
        content = {
            "clusters": [{"name": "c", "cluster": {"server": f"http://127.0.0.1:{server.port}"}}],
            "contexts": [{"name": "x", "context": {"cluster": "c"}}],
            "current-context": "x",
        }
        (tmp_path / "kubeconfig").write_text(yaml.safe_dump(content))
        cluster = await connect(str(tmp_path / "kubeconfig"), None)
        try:
            upload = asyncio.create_task(cluster.feed("n", "p", "main", ["cat"], chunks(), seconds=120))
            await has_begun.wait()
            with pytest.raises(OutcomeUnknown):
                await cluster.execute("n", "p", "main", ["true"], seconds=120)
            may_end.set()
            assert (await upload).exit_code == 0
        finally:
            may_end.set()
            await cluster.close()
