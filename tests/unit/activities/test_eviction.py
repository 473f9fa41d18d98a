"""The failed pod is evicted only while its member fails: one probe where it was just watched, else the whole time."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

import pytest
from temporalio.testing import ActivityEnvironment

from activities import node
from activities.node import NodeActivities
from replace_etcd.cluster import PDB, POD, Eviction, Object
from replace_etcd.errors import ClusterError, Conflict, PreconditionFailed, Recovered
from replace_etcd.etcd import survivors
from replace_etcd.etcd.failure_watch import recorded_seconds, seen_just_now, still_to_watch
from replace_etcd.etcd.survivors import pause_before_next_probe
from replace_etcd.models.phase import Phase
from replace_etcd.models.steps import EvictionInput, Fence, WatchInput
from tests.support.recheck import TARGET, still

NOW = datetime(2026, 1, 1, tzinfo=UTC)
FENCE = Fence(workflow_id="w", first_run_id="r", run_id="r", generation=1, phase=Phase.DRAINING)


class Held:
    """The right to act."""

    async def check_before_change(self) -> None:
        return None


class World:
    """The world of the pins, and who was evicted from it."""

    def __init__(self) -> None:
        self.etcd = still()
        self.evicted: list[str] = []
        self.deleted: list[str] = []
        self.target = TARGET
        self.answers = [Eviction(admitted=True)]
        self.recovers = False
        """After the first request for its eviction, which the API server leaves open then."""

    @property
    def probes(self) -> int:
        """How often the first survivor asked the failed member."""
        return self.etcd.asked.count("kube-etcd-0 endpoint status")

    async def evict(self, *, seen: datetime | None = None, attempt: int = 1) -> None:
        async def evicts(namespace: str, pod: str, **_: object) -> Eviction:
            self.evicted.append(pod)
            self.etcd.members[1].answers = self.recovers
            return self.answers.pop(0)

        async def deletes(_: object, pod: str, __: str, *, uid: str, grace: int) -> None:
            self.deleted.append(f"{pod} {uid}")

        self.etcd.evict, self.etcd.delete = evicts, deletes  # type: ignore[attr-defined]
        environment = ActivityEnvironment()
        environment.info = replace(environment.info, attempt=attempt)
        steps = NodeActivities(self.etcd.tools(failure_probe_seconds=0.1))
        input = EvictionInput(target=self.target, fence=FENCE, seen_to_fail_at=seen)
        await environment.run(steps.evict_failed_pod, input)


@pytest.fixture(autouse=True)
def nobody_else(monkeypatch: pytest.MonkeyPatch) -> None:
    """The record is this attempt's, and the pauses between probes are short."""

    @asynccontextmanager
    async def fenced(*_: object, **_options: bool) -> AsyncIterator[Held]:
        yield Held()

    monkeypatch.setattr(node, "fenced", fenced)
    monkeypatch.setattr(survivors, "PROBE_PAUSE_SECONDS", 0.02)


async def probed(**how: object) -> int:
    world = World()
    await world.evict(**how)  # type: ignore[arg-type]
    assert world.evicted == ["kube-etcd-1"]
    return world.probes


async def test_one_more_probe_is_enough_only_right_after_the_member_was_watched() -> None:
    just_now = datetime.now(UTC)
    shortly = await probed(seen=just_now)
    assert await probed() > shortly, "it was not watched"
    assert await probed(seen=just_now, attempt=2) > shortly, "a retry"
    assert await probed(seen=just_now - timedelta(minutes=1)) > shortly, "a pause"


@pytest.mark.parametrize("seen", [timedelta(0), None])
async def test_a_member_that_answers_again_is_not_evicted(seen: timedelta | None) -> None:
    world = World()
    world.etcd.members[1].answers = True
    with pytest.raises(Recovered):
        await world.evict(seen=None if seen is None else datetime.now(UTC))
    assert world.evicted == []


@pytest.mark.parametrize("recovers", [False, True])
async def test_where_the_budget_has_to_stay_the_failed_pod_is_deleted_after_the_same_checks(
    recovers: bool,
) -> None:
    world = World()
    world.target = TARGET.model_copy(update={"is_reconciled": True, "update_strategy": {"type": "OnDelete"}})
    status = {"desiredHealthy": 2, "observedGeneration": 1}
    world.etcd.objects[PDB.plural, TARGET.pdb] = {"metadata": {"generation": 1}, "spec": {}, "status": status}
    world.etcd.members[1].answers = recovers
    with pytest.raises(Recovered) if recovers else nullcontext():
        await world.evict()
    assert (world.evicted, world.deleted) == ([], [] if recovers else [f"{TARGET.replica} {TARGET.pod_uid}"])


@pytest.mark.parametrize("follows_earlier_removal", [False, True])
async def test_a_refused_pod_is_deleted_only_after_a_removal(follows_earlier_removal: bool) -> None:
    world = World()
    world.target = TARGET.model_copy(update={"follows_earlier_removal": follows_earlier_removal})
    world.answers = [Eviction(admitted=False, status=429)]
    with nullcontext() if follows_earlier_removal else pytest.raises(ClusterError):
        await world.evict()
    assert world.deleted == ([f"{TARGET.replica} {TARGET.pod_uid}"] if follows_earlier_removal else [])


async def test_a_survivor_that_moved_stops_the_eviction_right_after_the_watch_too() -> None:
    world = World()
    del world.etcd.objects[POD.plural, "kube-etcd-0"]
    with pytest.raises(PreconditionFailed):
        await world.evict(seen=datetime.now(UTC))
    assert world.evicted == []


async def test_an_eviction_that_the_server_leaves_open_is_asked_for_again_after_one_more_probe() -> None:
    world = World()
    world.answers.insert(0, Eviction(admitted=False, status=429, undecided=True))
    await world.evict(seen=datetime.now(UTC))
    assert world.evicted == ["kube-etcd-1", "kube-etcd-1"]


async def test_a_member_that_recovers_while_the_server_looks_is_not_evicted() -> None:
    """The pod's change that left the answer open may be just that."""
    world = World()
    world.recovers = True
    world.answers.insert(0, Eviction(admitted=False, status=429, undecided=True))
    with pytest.raises(Recovered):
        await world.evict(seen=datetime.now(UTC))
    assert world.evicted == ["kube-etcd-1"]


async def test_a_conflict_over_the_record_is_no_word_on_the_pod(monkeypatch: pytest.MonkeyPatch) -> None:
    """It is tried again; taken for the pod's, it would end the replacement."""

    async def check_before_change(_: object) -> None:
        raise Conflict(409, "Conflict", "the record has been modified")

    monkeypatch.setattr(Held, "check_before_change", check_before_change)
    with pytest.raises(Conflict):
        await World().evict(seen=datetime.now(UTC))


def test_what_counts_as_just_now() -> None:
    assert seen_just_now(NOW, NOW + timedelta(seconds=29), attempt=1)
    assert not seen_just_now(NOW, NOW + timedelta(seconds=31), attempt=1)
    assert not seen_just_now(NOW + timedelta(hours=1), NOW, attempt=1), "another worker's clock is wrong"
    assert not seen_just_now(NOW, NOW, attempt=2)
    assert not seen_just_now(None, NOW, attempt=1)


def test_the_probe_of_the_preflight_is_the_first_where_it_is_fresh() -> None:
    assert still_to_watch(10, NOW, NOW + timedelta(seconds=3), attempt=1) == 7
    assert still_to_watch(10, NOW, NOW + timedelta(seconds=5.1), attempt=1) == 10, "too long without a probe"
    assert still_to_watch(10, NOW, NOW - timedelta(seconds=1), attempt=1) == 10
    assert still_to_watch(10, NOW, NOW + timedelta(seconds=3), attempt=2) == 10
    assert still_to_watch(10, None, NOW, attempt=1) == 10
    assert still_to_watch(0, NOW, NOW + timedelta(seconds=3), attempt=1) == 0


async def test_the_end_of_the_watch_is_the_eviction_s_own_probe(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    watched: list[float] = []

    async def must_still_fail(*_: object, seconds: float) -> None:
        watched.append(seconds)

    monkeypatch.setattr(survivors.Survivors, "must_still_fail", must_still_fail)
    steps = NodeActivities(still().tools(failure_probe_seconds=10))
    await ActivityEnvironment().run(steps.watch_failed_member, WatchInput(target=TARGET, fence=FENCE))
    assert watched == [10 - survivors.LEFT_TO_EVICTION_SECONDS]


@pytest.mark.parametrize(
    ("change", "seconds"),
    [
        ({}, 24),
        ({"state": {"terminated": {"exitCode": 1}}}, 24),
        ({"state": {"running": {}}}, 0),
        ({"state": {}}, 0),
        ({"ready": "True"}, 0),
        ({"since": NOW + timedelta(minutes=1)}, 0),
        ({"uid": "of its successor"}, 0),
        ({"now": None}, 0),
    ],
)
def test_what_kubernetes_has_recorded_is_watched_no_more(change: dict[str, Any], seconds: float) -> None:
    assert recorded_seconds(failed_pod(**change), TARGET, change.get("now", NOW)) == seconds


async def test_a_failure_that_kubernetes_has_recorded_costs_no_wait() -> None:
    """The survivors are asked all the same, before the budget is deleted."""
    etcd = still()
    etcd.objects[POD.plural, TARGET.replica] = failed_pod(since=datetime.now(UTC) - timedelta(seconds=20))
    steps = NodeActivities(etcd.tools(failure_probe_seconds=10))
    await ActivityEnvironment().run(steps.watch_failed_member, WatchInput(target=TARGET, fence=FENCE))
    assert etcd.asked == ["kube-etcd-0 endpoint status", "kube-etcd-2 endpoint status"]


def failed_pod(
    *,
    uid: str = TARGET.pod_uid,
    ready: str = "False",
    since: datetime = NOW - timedelta(seconds=25),
    state: dict[str, Any] | None = None,
    **_: object,
) -> Object:
    """The pod of the failed member: it crashes again and again."""
    state = {"waiting": {"reason": "CrashLoopBackOff"}} if state is None else state
    condition = {"type": "Ready", "status": ready, "lastTransitionTime": f"{since:%Y-%m-%dT%H:%M:%SZ}"}
    containers = [{"name": TARGET.container, "state": state}]
    status = {"conditions": [condition], "containerStatuses": containers}
    return {"metadata": {"name": TARGET.replica, "uid": uid}, "spec": {}, "status": status}


@pytest.mark.parametrize(("ago", "expected"), [(0.0, 1.3), (0.12, 1.2), (0.3, 1.0), (20.0, 1.0), (-5.0, 1.3)])
def test_the_eviction_s_own_probe_lasts_until_the_time_is_over(ago: float, expected: float) -> None:
    """A second at least; another worker's clock does not make it longer."""
    assert survivors.last_probe(NOW - timedelta(seconds=ago), NOW) == expected


@pytest.mark.parametrize(
    ("watched", "expected"),
    [(4.6, [1.5, 1.5, 1.3]), (5.3, [1.8, 1.7, 1.5]), (6, [2, 1.9, 1.8]), (9, [1.8, 1.7, 1.4, 1.4])],
)
async def test_the_probes_of_a_watch_share_its_time(
    watched: float, expected: list[float], monkeypatch: pytest.MonkeyPatch
) -> None:
    now = 0.0
    probes: list[float] = []

    async def sleep(seconds: float) -> None:
        nonlocal now
        now += seconds

    async def must_be_silent(*_: object, seconds: float) -> None:
        probes.append(seconds)
        await sleep(seconds + 0.15)  # what an exec takes beside

    async def must_be_healthy(*_: object) -> None:
        return None

    monkeypatch.setattr(survivors, "time", SimpleNamespace(monotonic=lambda: now))
    monkeypatch.setattr(asyncio, "sleep", sleep)
    monkeypatch.setattr(survivors, "report_progress", lambda _: None)
    monkeypatch.setattr(survivors.Survivors, "must_be_silent", must_be_silent)
    monkeypatch.setattr(survivors.Survivors, "must_be_healthy", must_be_healthy)
    monkeypatch.setattr(survivors, "PROBE_PAUSE_SECONDS", 0.5)
    await survivors.Survivors(still().tools()).must_still_fail(TARGET, seconds=watched)
    assert probes == expected
    assert watched <= now < watched + 0.2, "the budget waits no longer than asked"


@pytest.mark.parametrize("took", [0.05, 1.0, 2.0, 2.1, 2.25, 2.4, 3.0, 3.2, 4.0])
def test_probes_are_spread_over_the_time_and_the_last_one_ends_with_it(took: float) -> None:
    seconds, now, probes, longest = 10.0, 0.0, 0, 0.0
    while True:
        now, probes = now + took, probes + 1
        if now >= seconds:
            break
        pause = pause_before_next_probe(probes, took, seconds - now)
        now, longest = now + pause, max(longest, pause)
    assert now <= seconds + max(took / 5, 3 * took - seconds), "the budget waits no longer than asked"
    assert probes >= 3
    assert longest <= 1.2, "one that comes and goes must not fit in between"
