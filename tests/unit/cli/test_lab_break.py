"""`lab break` reports a member as destroyed only if it stays down."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from replace_etcd.cli.commands import lab


def status(restarts, *, healthy=False):
    pod = SimpleNamespace(name="etcd-1", restarts=restarts, healthy=healthy)
    return SimpleNamespace(members=[pod], pods=[pod])


@pytest.mark.parametrize("recovers", [True, False])
async def test_a_member_is_watched_until_it_serves_or_has_crashed_twice(monkeypatch, recovers):
    monkeypatch.setattr(lab, "NOTICE_SECONDS", 0)
    client = SimpleNamespace(
        status=AsyncMock(side_effect=[status(0), status(1), status(2, healthy=recovers)])
    )
    assert await lab._serves_again(client, "etcd-1", hangs=False) is recovers
