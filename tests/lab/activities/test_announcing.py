"""`kubectl describe statefulset` shows an Event for each phase, and a failure to write one never fails a step."""

import asyncio
from collections.abc import Callable
from typing import Any, cast

import pytest

from activities.engine.record import RecordActivities
from activities.replacement.stateful_set import HoldActivities
from replace_etcd.kubernetes.cluster import EVENT, AdminCluster, Kind
from replace_etcd.kubernetes.objects import Object
from replace_etcd.kubernetes.record import events
from replace_etcd.models.errors import Forbidden
from replace_etcd.models.phase import Phase
from replace_etcd.models.result import Outcome
from replace_etcd.models.steps import ClosingInput, EndInput, HoldInput, StepInput
from replace_etcd.runs.toolbox import Toolbox
from tests.support.activity_harness import IDENTITY, SETTINGS, ActivityHarness

pytestmark = pytest.mark.tier("ci")


async def told(harness: ActivityHarness, number: int) -> list[Object]:
    """Return this many Events, in the order in which they were written."""
    await asyncio.gather(*events._sending)
    found = await harness.cluster.find(EVENT, harness.target.user_cluster)
    ours = [event for event in found if event["source"].get("component") == events.COMPONENT]
    assert len(ours) == number, [event["message"] for event in ours]
    return sorted(ours, key=lambda event: int(event["metadata"]["resourceVersion"]))


async def test_each_phase_leaves_one_event_on_the_stateful_set(harness: ActivityHarness) -> None:
    await harness.claim()
    record = RecordActivities(harness.tools)
    guard = HoldActivities(harness.tools)
    for why in ("no quorum", "no quorum"):  # a second attempt writes no new Event
        await harness.run(guard.note_hold, harness.input(HoldInput, Phase.HELD, reason=why))
    closing = harness.input(
        ClosingInput, Phase.HELD, outcome=Outcome.LEFT_INCOMPLETE, reason="abandoned by ann"
    )
    await harness.run(record.close_replacement_record, closing)
    events = await told(harness, 3)
    assert [(event["type"], event["reason"]) for event in events] == [
        ("Normal", "ReplacementProtecting"),
        ("Warning", "ReplacementHeld"),
        ("Warning", "ReplacementLeftIncomplete"),
    ]
    assert "no quorum" in events[1]["message"]
    assert "abandoned by ann" in events[2]["message"]
    uid = (await harness.stateful_set())["metadata"]["uid"]
    assert all(event["involvedObject"]["uid"] == harness.target.stateful_set_uid == uid for event in events)


@pytest.mark.parametrize(
    ("has_survivors", "reason"), [(False, "ReplacementRolledBack"), (True, "ReplacementLeftIncomplete")]
)
async def test_final_event_is_written_when_the_record_is_deleted(harness, monkeypatch, has_survivors, reason):
    """No etcd runs in these pods, so every survivor is missing."""
    monkeypatch.setattr("activities.engine.record.ELECTION_SECONDS", 0)
    if not has_survivors:
        harness.target = harness.target.model_copy(update={"survivors": []})
    await harness.claim()
    await harness.run(
        RecordActivities(harness.tools).delete_replacement_record,
        harness.input(EndInput, Phase.ROLLING_BACK),
    )
    assert {event["reason"] for event in await told(harness, 2)} >= {reason}


class WithoutEvents:
    """A cluster that grants no Events."""

    def __init__(self, cluster: Any) -> None:
        self._cluster = cluster

    def __getattr__(self, name: str) -> Callable[..., Any]:
        return getattr(self._cluster, name)  # type: ignore[no-any-return]

    async def create(self, kind: Kind, manifest: Object, namespace: str | None = None) -> Object:
        if kind is EVENT:
            raise Forbidden(403, "Forbidden", "events is forbidden")
        created: Object = await self._cluster.create(kind, manifest, namespace)
        return created


async def test_missing_right_to_create_events_does_not_affect_the_step(harness: ActivityHarness) -> None:
    cluster = cast(AdminCluster, WithoutEvents(harness.cluster))
    tools = Toolbox(cluster, SETTINGS, IDENTITY, harness.runs)
    done = await harness.run(RecordActivities(tools).claim_replacement_record, harness.input(StepInput))
    assert done.note.endswith("created")
    assert await told(harness, 0) == []
