"""Read-only commands run one at a time in each pod, because they take CPU from the serving member."""

import asyncio
from typing import Any

import pytest

from replace_etcd.etcd import client
from replace_etcd.etcd.client import EtcdClient
from replace_etcd.kubernetes.cluster import CommandResult
from tests.support.doubles.recheck import TARGET
from tests.support.etcd.scripted_etcd import ScriptedEtcd

QUERY = ["endpoint", "status", "-w", "json"]


class BlockingPods:
    """Pods in which a command runs until the test lets it end."""

    def __init__(self) -> None:
        self.running: list[str] = []
        self.begun = asyncio.Semaphore(0)
        self.may_end = asyncio.Event()

    async def execute(self, _: str, pod: str, *__: Any, **___: Any) -> CommandResult:
        self.running.append(pod)
        self.begun.release()
        await self.may_end.wait()
        return CommandResult("", "", 0)


@pytest.fixture
def pods(monkeypatch: pytest.MonkeyPatch) -> BlockingPods:
    found = BlockingPods()
    monkeypatch.setattr(ScriptedEtcd, "execute", staticmethod(found.execute))
    return found


async def settled() -> None:
    """Yield to the event loop until every runnable task has run."""
    for _ in range(20):
        await asyncio.sleep(0)


async def test_queries_queue_for_each_pod_and_changes_do_not(
    pods: BlockingPods, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client, "TURN_SECONDS", 600)  # longer than the test takes on any machine
    etcd = EtcdClient(ScriptedEtcd().tools())
    async with asyncio.TaskGroup() as group:
        for pod in ("kube-etcd-0", "kube-etcd-0", "kube-etcd-2"):
            group.create_task(etcd.ask(TARGET, pod, QUERY))
        await settled()
        assert pods.running == ["kube-etcd-0", "kube-etcd-2"]
        group.create_task(etcd.run(TARGET, "kube-etcd-0", ["member", "remove", "b1"]))
        await settled()
        assert pods.running == ["kube-etcd-0", "kube-etcd-2", "kube-etcd-0"]
        pods.may_end.set()
    assert len(pods.running) == 4


async def test_hanging_query_does_not_block_the_next_query(
    pods: BlockingPods, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client, "TURN_SECONDS", 0.01)
    etcd = EtcdClient(ScriptedEtcd().tools())
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        for _ in range(2):
            group.create_task(etcd.ask(TARGET, "kube-etcd-0", QUERY))
        for _ in range(2):  # the second command starts while the first command hangs
            await pods.begun.acquire()
        pods.may_end.set()
