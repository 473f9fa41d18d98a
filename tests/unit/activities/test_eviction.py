"""The failed pod is evicted only while its member fails, after a full watch."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

import pytest
from temporalio.testing import ActivityEnvironment

from activities.replacement import node
from activities.replacement.node import NodeActivities
from replace_etcd.etcd import survivors
from replace_etcd.etcd.failure_watch import recorded_seconds, still_to_watch
from replace_etcd.etcd.survivors import pause_before_next_probe
from replace_etcd.kubernetes.cluster import PDB, POD, Eviction
from replace_etcd.kubernetes.objects import Pod
from replace_etcd.models.errors import ClusterError, Conflict, PreconditionFailed, Recovered
from replace_etcd.models.phase import Phase
from replace_etcd.models.steps import EvictionInput, Fence, WatchInput
from tests.support.doubles.recheck import TARGET, still

NOW = datetime(2026, 1, 1, tzinfo=UTC)
FENCE = Fence(workflow_id="w", first_run_id="r", run_id="r", generation=1, phase=Phase.DRAINING)


class FakeAttempt:
    """An attempt that always holds the record."""

    async def check_before_change(self) -> None:
        return None

    def settled(self) -> None:
        return None


class EvictionRunner:
    """Runs the eviction step against a scripted etcd, and records the evicted and the deleted pods."""

    def __init__(self) -> None:
        self.etcd = still()
        self.evicted: list[str] = []
        self.deleted: list[str] = []
        self.target = TARGET
        self.answers = [Eviction(admitted=True)]
        self.recovers = False
        """Whether the member answers again after the first eviction request."""

    async def evict(self) -> None:
        async def evicts(namespace: str, pod: str, **_: object) -> Eviction:
            self.evicted.append(pod)
            self.etcd.members[1].answers = self.recovers
            return self.answers.pop(0)

        async def deletes(_: object, pod: str, __: str, *, uid: str, grace: int) -> None:
            self.deleted.append(f"{pod} {uid}")

        self.etcd.evict, self.etcd.delete = evicts, deletes  # type: ignore[attr-defined]
        steps = NodeActivities(self.etcd.tools(failure_probe_seconds=0.1))
        input = EvictionInput(target=self.target, fence=FENCE)
        await ActivityEnvironment().run(steps.evict_failed_pod, input)


@pytest.fixture(autouse=True)
def without_fence(monkeypatch: pytest.MonkeyPatch) -> None:
    """Bypass the fence, and shorten the pauses between probes."""

    @asynccontextmanager
    async def fenced(*_: object, **_options: bool) -> AsyncIterator[FakeAttempt]:
        yield FakeAttempt()

    monkeypatch.setattr(node, "fenced", fenced)
    monkeypatch.setattr(survivors, "PROBE_PAUSE_SECONDS", 0.02)


async def test_a_member_that_answers_again_is_not_evicted() -> None:
    runner = EvictionRunner()
    runner.etcd.members[1].answers = True
    with pytest.raises(Recovered):
        await runner.evict()
    assert runner.evicted == []


@pytest.mark.parametrize("recovers", [False, True])
async def test_pod_is_deleted_after_the_same_checks_if_the_pdb_must_stay(
    recovers: bool,
) -> None:
    runner = EvictionRunner()
    runner.target = TARGET.model_copy(update={"is_reconciled": True, "update_strategy": {"type": "OnDelete"}})
    status = {"desiredHealthy": 2, "observedGeneration": 1}
    runner.etcd.objects[PDB.plural, TARGET.pdb] = {
        "metadata": {"generation": 1},
        "spec": {},
        "status": status,
    }
    runner.etcd.members[1].answers = recovers
    with pytest.raises(Recovered) if recovers else nullcontext():
        await runner.evict()
    assert (runner.evicted, runner.deleted) == (
        [],
        [] if recovers else [f"{TARGET.replica} {TARGET.pod_uid}"],
    )


@pytest.mark.parametrize("follows_earlier_removal", [False, True])
async def test_pod_whose_eviction_is_refused_is_deleted_only_after_an_earlier_removal(
    follows_earlier_removal: bool,
) -> None:
    runner = EvictionRunner()
    runner.target = TARGET.model_copy(update={"follows_earlier_removal": follows_earlier_removal})
    runner.answers = [Eviction(admitted=False, status=429)]
    with nullcontext() if follows_earlier_removal else pytest.raises(ClusterError):
        await runner.evict()
    assert runner.deleted == ([f"{TARGET.replica} {TARGET.pod_uid}"] if follows_earlier_removal else [])


async def test_a_survivor_that_moved_stops_the_eviction() -> None:
    runner = EvictionRunner()
    del runner.etcd.objects[POD.plural, "kube-etcd-0"]
    with pytest.raises(PreconditionFailed):
        await runner.evict()
    assert runner.evicted == []


async def test_undecided_eviction_is_retried_after_one_more_probe() -> None:
    runner = EvictionRunner()
    runner.answers.insert(0, Eviction(admitted=False, status=429, undecided=True))
    await runner.evict()
    assert runner.evicted == ["kube-etcd-1", "kube-etcd-1"]


async def test_member_that_recovers_during_an_undecided_eviction_is_not_evicted() -> None:
    """The change of the pod that left the eviction undecided may be the member's recovery."""
    runner = EvictionRunner()
    runner.recovers = True
    runner.answers.insert(0, Eviction(admitted=False, status=429, undecided=True))
    with pytest.raises(Recovered):
        await runner.evict()
    assert runner.evicted == ["kube-etcd-1"]


async def test_conflict_over_the_record_is_not_mistaken_for_a_conflict_over_the_pod(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The conflict is retried. Mistaken for a conflict over the pod, it would end the replacement."""

    async def check_before_change(_: object) -> None:
        raise Conflict(409, "Conflict", "the record has been modified")

    monkeypatch.setattr(FakeAttempt, "check_before_change", check_before_change)
    with pytest.raises(Conflict):
        await EvictionRunner().evict()


def test_recent_preflight_probe_shortens_the_watch() -> None:
    assert still_to_watch(10, NOW, NOW + timedelta(seconds=3), attempt=1) == 7
    assert still_to_watch(10, NOW, NOW + timedelta(seconds=5.1), attempt=1) == 10, "too long without a probe"
    assert still_to_watch(10, NOW, NOW - timedelta(seconds=1), attempt=1) == 10
    assert still_to_watch(10, NOW, NOW + timedelta(seconds=3), attempt=2) == 10
    assert still_to_watch(10, None, NOW, attempt=1) == 10
    assert still_to_watch(0, NOW, NOW + timedelta(seconds=3), attempt=1) == 0


async def test_watch_lasts_the_whole_period(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    watched: list[float] = []

    async def must_still_fail(*_: object, seconds: float) -> None:
        watched.append(seconds)

    monkeypatch.setattr(survivors.Survivors, "must_still_fail", must_still_fail)
    steps = NodeActivities(still().tools(failure_probe_seconds=10))
    await ActivityEnvironment().run(steps.watch_failed_member, WatchInput(target=TARGET, fence=FENCE))
    assert watched == [10]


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
def test_failure_time_recorded_by_kubernetes_counts_as_watched(
    change: dict[str, Any], seconds: float
) -> None:
    assert recorded_seconds(failed_pod(**change), TARGET, change.get("now", NOW)) == seconds


async def test_a_failure_that_kubernetes_has_recorded_costs_no_wait() -> None:
    """The survivors are still queried."""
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
) -> Pod:
    """The pod of the failed member, in a crash loop."""
    state = {"waiting": {"reason": "CrashLoopBackOff"}} if state is None else state
    condition = {"type": "Ready", "status": ready, "lastTransitionTime": f"{since:%Y-%m-%dT%H:%M:%SZ}"}
    containers = [{"name": TARGET.container, "state": state}]
    status = {"conditions": [condition], "containerStatuses": containers}
    return Pod({"metadata": {"name": TARGET.replica, "uid": uid}, "spec": {}, "status": status})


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
        await sleep(seconds + 0.15)  # the overhead of an exec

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
    assert watched <= now < watched + 0.2, "the watch takes no longer than configured"


@pytest.mark.parametrize("took", [0.05, 1.0, 2.0, 2.1, 2.25, 2.4, 3.0, 3.2, 4.0])
def test_probes_are_spread_over_the_time_and_the_last_one_ends_with_it(took: float) -> None:
    seconds, now, probes, longest = 10.0, 0.0, 0, 0.0
    while True:
        now, probes = now + took, probes + 1
        if now >= seconds:
            break
        pause = pause_before_next_probe(probes, took, seconds - now)
        now, longest = now + pause, max(longest, pause)
    assert now <= seconds + max(took / 5, 3 * took - seconds), "the watch takes no longer than configured"
    assert probes >= 3
    assert longest <= 1.2, "a flapping member must not fit between two probes"
