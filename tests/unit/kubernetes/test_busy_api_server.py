"""A request that the API server refuses until its time is nearly over fails with that refusal."""

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from replace_etcd.errors import ClusterError
from replace_etcd.kubernetes.client.admin_cluster import Configuration, KubernetesCluster
from replace_etcd.kubernetes.client.api_server import REQUEST_SECONDS


async def test_it_is_not_repeated_without_time_for_the_answer():
    asked = []

    async def busy(request):
        asked.append(request.path)
        headers = {"Retry-After": f"{REQUEST_SECONDS - 1:.0f}"}
        return web.Response(status=429, text="Too many requests, please try again later.", headers=headers)

    async with RawTestServer(busy) as server:
        cluster = KubernetesCluster(Configuration(host=f"http://127.0.0.1:{server.port}"))
        try:
            with pytest.raises(ClusterError, match="Too many requests"):
                await cluster.version()
        finally:
            await cluster.close()
    assert asked == ["/version"]
