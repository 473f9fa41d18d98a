"""A successor waits for one whole lease on its own clock, whatever the clock of the record's writer has said."""

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from replace_etcd.kubernetes.objects import ConfigMap
from replace_etcd.record import fence, node_holders, ownership
from tests.support.doubles.records import record

LEASE = timedelta(seconds=30)
ERRORS = [timedelta(minutes=-10), timedelta(), timedelta(minutes=10)]


def written(error, lease):
    now = datetime.now(UTC) + error
    return record(updated_at=now, until=now + lease)


@pytest.mark.parametrize("error", ERRORS)
@pytest.mark.parametrize(("lease", "waited"), [(LEASE, 30), (timedelta(), 0), (timedelta(days=1), 30)])
async def test_successor_waits_for_the_length_of_the_lease(monkeypatch, error, lease, waited):
    slept = []

    async def sleep(seconds):
        slept.append(seconds)

    monkeypatch.setattr(ownership, "asyncio", SimpleNamespace(sleep=sleep))
    monkeypatch.setattr(ownership, "time", SimpleNamespace(monotonic=lambda: sum(slept)))
    monkeypatch.setattr(ownership, "report_progress", lambda _: None)
    await ownership.wait_for_lease_end(written(error, lease))
    assert sum(slept) == waited


@pytest.mark.parametrize(
    ("wall", "monotonic", "writes"),
    [(5, 5, 1), (25, 25, 2), (25, 0, 2), (25 - 600, 25, 2)],
    ids=["early", "late", "suspended", "clock set back"],
)
async def test_holder_renews_a_lease_that_runs_out_by_either_of_its_clocks(
    monkeypatch, wall, monotonic, writes
):
    began, passed = datetime.now(UTC), SimpleNamespace(wall=0, monotonic=0)
    monkeypatch.setattr(
        fence, "datetime", SimpleNamespace(now=lambda _: began + timedelta(seconds=passed.wall))
    )
    monkeypatch.setattr(fence, "time", SimpleNamespace(monotonic=lambda: passed.monotonic))
    monkeypatch.setattr(fence, "record_data", lambda _, written: written.to_data())
    cluster = Mock(now=lambda: began, replace=AsyncMock(side_effect=lambda _, manifest: manifest))
    attempt = fence.Attempt(Mock(cluster=cluster), Mock())
    cluster.get = AsyncMock(return_value=ConfigMap({"data": record(attempt=attempt.token).to_data()}))
    await attempt.write_down()
    passed.wall, passed.monotonic = wall, monotonic
    await attempt.check_before_change()
    assert cluster.replace.await_count == writes


@pytest.mark.parametrize("error", ERRORS)
@pytest.mark.parametrize(("age", "is_leased"), [(30, True), (31, False)])
def test_node_stays_locked_for_a_lease_after_the_write_that_the_api_server_has_seen(error, age, is_leased):
    now = datetime.now(UTC)
    write = {"manager": "replace-etcd", "time": (now - timedelta(seconds=age)).isoformat()}
    stored = ConfigMap({"metadata": {"managedFields": [write]}})
    assert node_holders._is_leased(stored, written(error, LEASE), now) is is_leased
