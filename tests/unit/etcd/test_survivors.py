"""Questions are asked one after the other in a pod: each takes its CPU from the member that serves there."""

import asyncio
from typing import Any

import pytest

from replace_etcd.cluster import CommandResult
from replace_etcd.etcd import client
from replace_etcd.etcd.client import EtcdClient
from tests.support.recheck import TARGET
from tests.support.scripted_etcd import ScriptedEtcd

QUESTION = ["endpoint", "status", "-w", "json"]


class Pods:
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
def pods(monkeypatch: pytest.MonkeyPatch) -> Pods:
    found = Pods()
    monkeypatch.setattr(ScriptedEtcd, "execute", staticmethod(found.execute))
    return found


async def settled() -> None:
    """Until everything that can go on has done so."""
    for _ in range(20):
        await asyncio.sleep(0)


async def test_a_pod_is_asked_one_question_at_a_time_and_a_change_does_not_wait(
    pods: Pods, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client, "TURN_SECONDS", 600)  # on no machine is it over before the test is
    asked = EtcdClient(ScriptedEtcd().tools())
    async with asyncio.TaskGroup() as group:
        for pod in ("kube-etcd-0", "kube-etcd-0", "kube-etcd-2"):
            group.create_task(asked.ask(TARGET, pod, QUESTION))
        await settled()
        assert pods.running == ["kube-etcd-0", "kube-etcd-2"]
        group.create_task(asked.run(TARGET, "kube-etcd-0", ["member", "remove", "b1"]))
        await settled()
        assert pods.running == ["kube-etcd-0", "kube-etcd-2", "kube-etcd-0"]
        pods.may_end.set()
    assert len(pods.running) == 4


async def test_a_question_that_hangs_does_not_hold_up_the_next(
    pods: Pods, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client, "TURN_SECONDS", 0.01)
    asked = EtcdClient(ScriptedEtcd().tools())
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        for _ in range(2):
            group.create_task(asked.ask(TARGET, "kube-etcd-0", QUESTION))
        for _ in range(2):  # the second one begins while the first one hangs
            await pods.begun.acquire()
        pods.may_end.set()
