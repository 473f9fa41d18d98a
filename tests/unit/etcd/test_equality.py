"""Only a complete comparison without a difference counts as equal data."""

from unittest.mock import AsyncMock

import pytest

from replace_etcd.etcd import equality
from replace_etcd.etcd.etcdctl import CommandOutcome
from replace_etcd.etcd.health import ClusterHealth
from replace_etcd.models.errors import NotYet
from replace_etcd.models.large_database import DataComparison, Difference
from replace_etcd.models.steps import DataCompared
from tests.support.etcd.scripted_etcd import ScriptedEtcd, status_of
from tests.support.scripted.script import TARGET

PODS = frozenset("ab")
ANSWERING = ClusterHealth({pod: status_of(pod, 1, 1) for pod in PODS})
COMPLETE = DataComparison(PODS, agreement="every key", is_complete=True)
DIFFERENCE = Difference("a key", {"a": "1", "b": "2"})


async def compare(monkeypatch, *answers, health=ANSWERING):
    monkeypatch.setattr(equality, "read_statuses", AsyncMock(return_value=health))
    monkeypatch.setattr(equality, "compare_in_full", AsyncMock(side_effect=answers))
    return await equality.compare_pods(ScriptedEtcd().tools(), TARGET, sorted(PODS))


@pytest.mark.parametrize(
    ("answers", "result"),
    [
        ([COMPLETE], DataCompared(is_equal=True, note="every key")),
        ([NotYet("busy"), COMPLETE], DataCompared(is_equal=True, note="every key")),
        ([DataComparison(PODS, DIFFERENCE, is_complete=True)], DataCompared(difference=str(DIFFERENCE))),
        ([DataComparison(PODS, why_incomplete="time is up")], DataCompared(why_incomplete="time is up")),
        ([NotYet("busy")] * equality.TRIES, DataCompared(why_incomplete="busy")),
    ],
)
async def test_the_result_is_equal_different_or_incomplete(monkeypatch, answers, result):
    assert await compare(monkeypatch, *answers) == result


async def test_the_others_are_not_equal_while_one_member_is_silent(monkeypatch):
    health = ClusterHealth(ANSWERING.statuses, silent={"c": CommandOutcome(error=NotYet("it is down"))})
    compared = await compare(monkeypatch, COMPLETE, health=health)
    assert compared == DataCompared(why_incomplete="no status from c (it is down)")
