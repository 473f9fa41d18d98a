"""Temporal lists a worker only after its first poll, so no command gives up at the first look."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from temporalio.client import WorkflowExecutionStatus

from replace_etcd.cli import connection
from replace_etcd.cli.commands import answer, doctor
from replace_etcd.models.discovery import Discovery, DiscoveryRequest
from replace_etcd.models.plan import Verdict
from replace_etcd.temporal import replacements, worker_queries


@pytest.fixture(autouse=True)
def has_worker(monkeypatch):
    listed_late = AsyncMock(side_effect=[False, False, True])
    monkeypatch.setattr(replacements, "has_worker", listed_late)
    monkeypatch.setattr(replacements, "waits_have_worker", AsyncMock(return_value=True))
    monkeypatch.setattr(replacements, "WORKER_POLL_SECONDS", 0)
    monkeypatch.setattr(replacements, "WORKER_START_SECONDS", 60)
    return listed_late


async def test_discover_and_survey_wait(monkeypatch):
    monkeypatch.setattr(connection, "connect", nullcontext)
    monkeypatch.setattr(connection, "check_same_cluster", AsyncMock())
    monkeypatch.setattr(worker_queries, "ask_worker", AsyncMock(return_value="the answer"))
    assert await connection.ask_any_worker(DiscoveryRequest(), Discovery, "") == "the answer"


async def test_doctor_waits():
    assert (await doctor.check_worker(None, "queue")).verdict is Verdict.OK


async def test_answer_waits(has_worker):
    run = SimpleNamespace(status=WorkflowExecutionStatus.RUNNING, task_queue="queue")
    await answer._check_can_answer(None, run, "shop")
    assert has_worker.await_count == 3
