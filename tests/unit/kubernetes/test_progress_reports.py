"""The progress that a drain and a learner's catch-up report in their heartbeats."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from replace_etcd.etcd.joining import describe_lag
from replace_etcd.kubernetes.cluster import Eviction
from replace_etcd.kubernetes.edits import drain
from replace_etcd.kubernetes.edits.drain import Drain
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.settings import Settings
from tests.support.etcd.scripted_etcd import status_of


class FakeNode:
    """A cluster with one node: the pod `blocked` is evicted at the second try, and `slow` ends when `slow` is set."""

    def __init__(self, *names: str) -> None:
        self.names = names
        self.slow = asyncio.Event()
        self.tries = 0

    async def find(self, *_: Any, **__: Any) -> list[Pod]:
        owner = [{"kind": "ReplicaSet", "name": "web", "controller": True}]
        return [
            Pod(
                {
                    "metadata": {"name": name, "namespace": "x", "uid": name, "ownerReferences": owner},
                    "spec": {},
                }
            )
            for name in self.names
        ]

    async def evict(self, namespace: str, pod: str, **_: Any) -> Eviction:
        if pod == "blocked":
            self.tries += 1
            if self.tries == 1:
                return Eviction(admitted=False, status=429, reason="the budget of x")
        return Eviction(admitted=True)

    async def wait_for(self, kind: Any, name: str, *_: Any, **__: Any) -> None:
        if name == "slow":
            await self.slow.wait()


async def test_a_drain_reports_how_many_pods_are_gone_and_the_state_of_the_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    node = FakeNode("quick", "slow", "blocked")
    reports: list[str] = []
    monkeypatch.setattr(drain, "report_progress", reports.append)
    monkeypatch.setattr(drain, "BLOCKED_RETRY_SECONDS", 0.0)

    async def check_before_change() -> None:
        return None

    input = SimpleNamespace(
        approved=None,
        skip_uids=[],
        delete_emptydir_data=True,
        force=False,
        target=SimpleNamespace(node="node-2", pod_uid="failed"),
    )
    attempt = SimpleNamespace(check_before_change=check_before_change, settled=lambda: None)
    tools = SimpleNamespace(cluster=node, settings=Settings())
    running = asyncio.ensure_future(Drain(tools, input, attempt).run())  # type: ignore[arg-type]
    async with asyncio.timeout(10):
        while "2 of 3 pods gone; x/slow is terminating" not in reports:  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(0)
    node.slow.set()
    assert await running == ["quick", "slow", "blocked"]
    assert reports[0].startswith("0 of 3 pods gone; x/quick to be evicted")
    assert any("x/blocked blocked: the budget of x" in report for report in reports)
    assert reports[-1] == "3 of 3 pods gone"


def test_a_learner_reports_how_far_behind_it_is() -> None:
    assert (
        describe_lag(status_of("b2", 4200, 4300), status_of("a0", 5390, 5400))
        == "learner at raft index 4200 of 5400, 1200 behind"
    )
