"""The worker's probes report whether the API server and Temporal responded recently, and if not, why."""

import asyncio
import socket

import aiohttp
import pytest
from temporalio.service import RPCError, RPCStatusCode

from lab.control_plane.serving import LOOPBACK, reserve_port
from replace_etcd.models.errors import ReplacementError, Unauthenticated
from replace_etcd.shared_worker.monitoring.probe import WorkerProbe


class FakeDependency:
    """A readiness check that counts its calls, and raises `problem` if that is set."""

    def __init__(self) -> None:
        self.calls = 0
        self.problem: Exception | None = None

    async def __call__(self) -> None:
        self.calls += 1
        if self.problem:
            raise self.problem


async def test_readyz_reports_failing_dependencies_and_caches_its_checks() -> None:
    cluster, temporal, now = FakeDependency(), FakeDependency(), [0.0]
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
        problems = {"api_server": "401 Unauthorized: its token has expired", "temporal": "unavailable"}
        answers = await asyncio.gather(ready(), ready())
        assert answers == [(503, {"ready": False, **problems})] * 2
        assert (cluster.calls, temporal.calls) == (2, 2)
        async with client.get("/healthz") as answer:
            assert answer.status == 200
        with pytest.raises(ReplacementError, match=f"REPLACE_ETCD_PROBE_ADDRESS={address} cannot be used"):
            async with probe.serving(address):
                pass


async def test_without_an_address_nothing_is_served(monkeypatch: pytest.MonkeyPatch) -> None:
    listening: list[object] = []
    monkeypatch.setattr(socket.socket, "listen", lambda self, *_: listening.append(self.getsockname()))
    async with WorkerProbe({}).serving(None):
        assert listening == []
    async with WorkerProbe({}).serving(f"{LOOPBACK}:0"):  # shows that a listening socket would be noticed
        assert len(listening) == 1
