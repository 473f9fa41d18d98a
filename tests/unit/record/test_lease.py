"""A successor waits for one whole lease on its own clock, whatever the clock of the record's writer has said."""

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from replace_etcd.kubernetes.objects import ConfigMap
from replace_etcd.record import node_holders, ownership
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


@pytest.mark.parametrize("error", ERRORS)
@pytest.mark.parametrize(("age", "is_leased"), [(30, True), (31, False)])
def test_node_stays_locked_for_a_lease_after_the_write_that_the_api_server_has_seen(error, age, is_leased):
    now = datetime.now(UTC)
    write = {"manager": "replace-etcd", "time": (now - timedelta(seconds=age)).isoformat()}
    stored = ConfigMap({"metadata": {"managedFields": [write]}})
    assert node_holders._is_leased(stored, written(error, LEASE), now) is is_leased
