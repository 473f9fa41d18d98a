"""An exec passes a proxy that accepts only the newer protocol."""

import json

import yaml
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from replace_etcd.kubernetes.client.admin_cluster import connect

V4, V5 = "v4.channel.k8s.io", "v5.channel.k8s.io"


async def test_newer_protocol_is_offered_after_a_bare_400(tmp_path):
    offered = []

    async def only_v5(request):
        offered.append(request.headers["Sec-WebSocket-Protocol"])
        if offered[-1] != V5:
            return web.Response(status=400)
        socket = web.WebSocketResponse(protocols=[V5])
        await socket.prepare(request)
        await socket.send_bytes(b"\x01done")
        await socket.send_bytes(b"\x03" + json.dumps({"status": "Success"}).encode())
        await socket.close()
        return socket

    async with RawTestServer(only_v5) as server:
        content = {
            "clusters": [{"name": "c", "cluster": {"server": f"http://127.0.0.1:{server.port}"}}],
            "contexts": [{"name": "x", "context": {"cluster": "c"}}],
            "current-context": "x",
        }
        (tmp_path / "kubeconfig").write_text(yaml.safe_dump(content))
        cluster = await connect(str(tmp_path / "kubeconfig"), None)
        try:
            result = await cluster.execute("n", "p", "main", ["true"], seconds=60)
        finally:
            await cluster.close()
    assert (offered, result.stdout, result.exit_code) == ([V4, V5], "done", 0)
