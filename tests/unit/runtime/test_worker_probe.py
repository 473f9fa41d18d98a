"""The worker's probes: whether the API server and Temporal answered lately, and if not, why."""

import asyncio

import aiohttp
import pytest
from temporalio.service import RPCError, RPCStatusCode

from lab.control_plane.serving import LOOPBACK, reserve_port
from replace_etcd.errors import ReplacementError, Unauthenticated
from replace_etcd.runtime.worker_probe import WorkerProbe


class Part:
    def __init__(self) -> None:
        self.asked = 0
        self.problem: Exception | None = None

    async def __call__(self) -> None:
        self.asked += 1
        if self.problem:
            raise self.problem


async def test_it_says_what_does_not_answer_and_asks_seldom() -> None:
    cluster, temporal, now = Part(), Part(), [0.0]
    probe = WorkerProbe({"api_server": cluster, "temporal": temporal}, lambda: now[0])
    with reserve_port() as reserved:
        address = f"{LOOPBACK}:{reserved.getsockname()[1]}"
    async with probe.serving(address), aiohttp.ClientSession(f"http://{address}") as client:

        async def ready() -> tuple[int, object]:
            async with client.get("/readyz") as answer:
                return answer.status, await answer.json()

        assert await ready() == (200, {"ready": True, "api_server": "ok", "temporal": "ok"})
        cluster.problem = Unauthenticated(401, "Unauthorized", "its token has expired")
        temporal.problem = RPCError("unavailable", RPCStatusCode.UNAVAILABLE, b"")
        assert (await ready())[0] == 200
        now[0] = 10.0
        said = {"api_server": "401 Unauthorized: its token has expired", "temporal": "unavailable"}
        answers = await asyncio.gather(ready(), ready())
        assert answers == [(503, {"ready": False, **said})] * 2
        assert (cluster.asked, temporal.asked) == (2, 2)
        async with client.get("/healthz") as answer:
            assert answer.status == 200
        with pytest.raises(ReplacementError, match=f"REPLACE_ETCD_PROBE_ADDRESS={address} cannot be used"):
            async with probe.serving(address):
                pass


async def test_without_an_address_nothing_is_served() -> None:
    async with WorkerProbe({}).serving(None):
        pass
