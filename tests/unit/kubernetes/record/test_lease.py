"""A successor waits for one whole lease on its own clock, whatever the clock of the record's writer has said."""

import asyncio
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from replace_etcd.kubernetes.objects import ConfigMap
from replace_etcd.kubernetes.record import fence, node_holders, ownership
from tests.support.doubles.records import record

LEASE = timedelta(seconds=30)
ERRORS = [timedelta(minutes=-10), timedelta(), timedelta(minutes=10)]


def written(error, lease):
    now = datetime.now(UTC) + error
    return record(updated_at=now, until=now + lease)


def stored(uid="a", version="1"):
    return ConfigMap({"metadata": {"name": "r", "namespace": "n", "uid": uid, "resourceVersion": version}})


class Worker:
    """A worker on a clock that only its sleeps advance. `then` is the record from the third second on."""

    def __init__(self, monkeypatch, then):
        self.seconds, self.cancelled_at = 0, None
        monkeypatch.setattr(ownership, "asyncio", SimpleNamespace(sleep=self._sleep))
        monkeypatch.setattr(ownership, "time", SimpleNamespace(monotonic=lambda: self.seconds))
        monkeypatch.setattr(ownership, "report_progress", lambda _: None)
        get = AsyncMock(side_effect=lambda *_: stored() if self.seconds < 3 else then)
        self._tools = Mock(first_read={}, cluster=Mock(get=get))

    async def _sleep(self, seconds):
        if self.seconds == self.cancelled_at:
            self.cancelled_at = None
            raise asyncio.CancelledError
        self.seconds += seconds

    async def waits(self, config_map, error=timedelta(), lease=LEASE):
        has_ended = await ownership.wait_for_lease_end(self._tools, config_map, written(error, lease))
        return has_ended, self.seconds


@pytest.mark.parametrize("error", ERRORS)
@pytest.mark.parametrize(("lease", "waited"), [(LEASE, 30), (timedelta(), 0), (timedelta(days=1), 30)])
async def test_successor_waits_for_the_length_of_the_lease(monkeypatch, error, lease, waited):
    assert await Worker(monkeypatch, stored()).waits(stored(), error, lease) == (True, waited)


@pytest.mark.parametrize("then", [None, stored("b", "2")], ids=["deleted", "created again"])
async def test_lease_outlasts_its_record(monkeypatch, then):
    assert await Worker(monkeypatch, then).waits(stored()) == (True, 30)


async def test_new_version_of_the_record_has_a_whole_lease_of_its_own(monkeypatch):
    worker = Worker(monkeypatch, stored(version="2"))
    assert await worker.waits(stored()) == (False, 3)
    assert await worker.waits(stored(version="2")) == (True, 33)


async def test_compensation_continues_the_wait_of_a_cancelled_retry(monkeypatch):
    worker = Worker(monkeypatch, stored())
    worker.cancelled_at = 20
    with pytest.raises(asyncio.CancelledError):
        await worker.waits(stored())
    assert await worker.waits(stored()) == (True, 30)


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
