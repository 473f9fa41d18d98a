"""The checks of the survivors, which run beside the probe of the failed member."""

import asyncio
import json
from typing import Any
from unittest.mock import AsyncMock

import pytest

from replace_etcd.etcd.etcdctl import parse_alarms
from replace_etcd.models.errors import ConnectionLost
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Member, Verdict
from replace_etcd.models.target import Survivor
from replace_etcd.replacement.preflight import survivors as survivors_stage
from replace_etcd.replacement.preflight.facts import ReplacedMember
from replace_etcd.replacement.preflight.stateful_set import ExaminedObjects
from replace_etcd.replacement.preflight.survivors import (
    check_alarms,
    check_quorum,
    examine_survivors,
    with_standing_alarm,
)
from tests.support.doubles.planning import Cluster, attempt_on, members_of, planning, resumed
from tests.support.etcd.scripted_etcd import NAMES


async def test_failed_preflight_attempt_cancels_its_pending_probe(monkeypatch: pytest.MonkeyPatch) -> None:
    """The failed member is probed concurrently with the checks of the survivors."""
    asking: list[asyncio.Task[Any] | None] = []

    async def asks(*_: object) -> None:
        asking.append(asyncio.current_task())
        await asyncio.Event().wait()

    monkeypatch.setattr(survivors_stage, "confirm_silence", asks)
    monkeypatch.setattr(survivors_stage, "examine_rights", AsyncMock(return_value=[]))
    monkeypatch.setattr(
        survivors_stage, "ask_survivors", AsyncMock(side_effect=ConnectionLost("the API server restarts"))
    )
    situation = planning()
    with pytest.raises(ConnectionLost):
        await examine_survivors(attempt_on(Cluster()), ExaminedObjects(situation.manifest), situation.etcd)
    assert [task is not None and task.cancelled() for task in asking] == [True]


@pytest.mark.parametrize(
    ("alarm", "from_", "stands"),
    [
        ({"memberID": 99, "alarm": 1}, Phase.ADDING, True),  # the removed member's
        ({"memberID": 11, "alarm": 1}, Phase.ADDING, None),  # its successor's own
        ({"memberID": 10, "alarm": 1}, Phase.ADDING, None),  # a survivor's
        ({"memberID": 99, "alarm": 2}, Phase.ADDING, True),  # the step that disarms it compares the hashes
        ({"memberID": 10, "alarm": 2}, Phase.ADDING, None),
        ({"alarm": 1}, Phase.ADDING, None),
        ({"memberID": 99, "alarm": 1}, None, None),  # of an earlier member, for an unknown reason
        (
            {"memberID": 99, "alarm": 1},
            Phase.PROTECTING,
            False,
        ),  # disarmed after the removal of its successor
    ],
)
def test_resumed_run_disarms_an_alarm_of_the_removed_member(
    alarm: dict[str, int], from_: Phase | None, stands: bool | None
) -> None:
    listed = [Member(id=one, name=f"kube-etcd-{n}", peer_urls=[]) for n, one in enumerate("abc")]
    survivors = [Survivor(pod=NAMES[n], pod_uid="u", member_id=listed[n].id) for n in (0, 2)]
    members = members_of(planning().manifest, listed)
    alarms = parse_alarms(json.dumps({"alarms": [alarm]}))
    is_own, checks = check_alarms(
        alarms, members, ReplacedMember(NAMES[1], listed[1], survivors), resumed(from_)
    )
    assert [check.name for check in checks if check.verdict is Verdict.REFUSE] == (
        [] if stands is not None else ["no alarm"]
    )
    assert (is_own and with_standing_alarm(resumed(from_)).resume.alarm_stands) is bool(stands)


@pytest.mark.parametrize(("healthy", "verdict"), [(3, Verdict.OK), (2, Verdict.REFUSE)])
def test_five_voters_need_three_healthy_ones(healthy, verdict):
    assert check_quorum(5, healthy, joins_as_learner=True).verdict is verdict
