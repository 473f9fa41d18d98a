"""A request that a busy API server rejects until shortly before its timeout fails with that rejection."""

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from replace_etcd.kubernetes.client.admin_cluster import Configuration, KubernetesCluster
from replace_etcd.kubernetes.client.api_server import REQUEST_SECONDS
from replace_etcd.models.errors import ClusterError


async def test_request_is_not_retried_if_no_time_would_be_left_for_the_response():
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
