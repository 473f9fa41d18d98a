"""A StatefulSet that a command, a request to the API or an alert names is in the request that Temporal gets."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
from typer.testing import CliRunner

from replace_etcd.cli import app, connection
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.temporal import replacements, stalls
from tests.support.clients.api import Api, Apis

NAMED = ("tenant", "kamaji-etcd")


@pytest.fixture
def sent(monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, str | None]]:
    """User cluster and StatefulSet of each request that was sent to Temporal."""
    requests = []

    async def start(_: Any, request: ReplacementRequest, *__: Any, **___: Any) -> SimpleNamespace:
        requests.append((request.user_cluster, request.stateful_set))
        return SimpleNamespace(id="replace-etcd.tenant", run_id="run-1")

    async def polls(*_: Any) -> bool:
        return True

    monkeypatch.setattr("replace_etcd.client.start", start)
    monkeypatch.setattr(replacements, "has_worker", polls)
    monkeypatch.setattr(replacements, "waits_have_worker", polls)
    monkeypatch.setattr(stalls, "missing_attributes", AsyncMock(return_value=None))
    return requests


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[Api]:
    async with AsyncExitStack() as stack:
        yield Apis(SimpleNamespace(), tmp_path, "queue", stack).one()  # type: ignore[arg-type]


def test_stateful_set_is_sent_by_the_command(
    sent: list[tuple[str, str | None]], monkeypatch: pytest.MonkeyPatch
) -> None:
    @asynccontextmanager
    async def connect() -> AsyncIterator[None]:
        yield

    monkeypatch.setattr(connection, "connect", connect)
    words = ["start", "--user-cluster", "tenant", "--stateful-set", "kamaji-etcd"]
    assert CliRunner().invoke(app, words).exit_code == 0
    assert sent == [NAMED]


async def test_stateful_set_is_sent_by_the_api(sent: list[tuple[str, str | None]], api: Api) -> None:
    body = {"user_cluster": "tenant", "stateful_set": "kamaji-etcd"}
    assert (await api.post("/v1/replacements", body)).status_code == 202
    assert sent == [NAMED]


async def test_stateful_set_is_sent_for_an_alert(sent: list[tuple[str, str | None]], api: Api) -> None:
    labels = {
        "alertname": "KubeStatefulSetReplicasMismatch",
        "namespace": "tenant",
        "statefulset": "kamaji-etcd",
    }
    fired = {"status": "firing", "labels": labels, "startsAt": "2026-12-01T08:00:00Z"}
    answer = await api.post("/v1/webhooks/alertmanager", {"version": "4", "alerts": [fired]}, "monitoring")
    assert answer.json()["alerts"][0]["result"] == "started"
    assert sent == [NAMED]
