"""While a member is missing nobody may let the StatefulSet controller restart a survivor."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest
from temporalio.testing import ActivityEnvironment

from activities.replacement.node import NodeActivities
from activities.replacement.stateful_set import HoldActivities, StatefulSetActivities
from replace_etcd.kubernetes.cluster import CONFIG_MAP, SERVICE, STATEFUL_SET, Patch
from replace_etcd.kubernetes.edits.stateful_set import flag_of
from replace_etcd.kubernetes.objects import StatefulSet
from replace_etcd.kubernetes.record import watchdog
from replace_etcd.kubernetes.record.fence import fenced
from replace_etcd.kubernetes.record.watchdog import watchdog_of_edit
from replace_etcd.models.errors import RecordGone
from replace_etcd.models.phase import Phase
from replace_etcd.models.steps import StepInput
from replace_etcd.models.variants import ON_DELETE
from tests.support.activity_harness import SETTINGS, ActivityHarness, without_services
from tests.support.kubernetes.stored_record import give_to

pytestmark = pytest.mark.tier("ci")

ROLLING: Patch = [{"op": "replace", "path": "/spec/updateStrategy", "value": {"type": "RollingUpdate"}}]


@pytest.fixture
async def guarded(harness: ActivityHarness) -> ActivityHarness:
    """A replacement past its removal, with its edit of the template standing."""
    await harness.claim()
    await harness.run(StatefulSetActivities(harness.tools).join_existing_on_delete, harness.input(StepInput))
    return harness


@asynccontextmanager
async def guard(
    harness: ActivityHarness, phase: Phase = Phase.REMOVING, furthest: Phase = Phase.PREFLIGHT
) -> AsyncIterator[asyncio.Future[object]]:
    """Run the guard, which may report that there is nothing to guard, and cancel it as Temporal does."""
    environment, stands = ActivityEnvironment(), asyncio.Event()
    environment.on_heartbeat = lambda said, *_: stands.set() if "waiting for" in str(said) else None
    input = harness.input(StepInput, phase)
    fence = input.fence.model_copy(update={"furthest": furthest})
    standing = environment.run(
        HoldActivities(harness.tools).stand_guard, input.model_copy(update={"fence": fence})
    )
    task: asyncio.Future[object] = asyncio.ensure_future(standing)
    waiting = asyncio.create_task(stands.wait())
    either: set[asyncio.Future[Any]] = {task, waiting}
    assert (await asyncio.wait(either, timeout=30, return_when=asyncio.FIRST_COMPLETED))[0]
    waiting.cancel()
    try:
        yield task
    finally:
        environment.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def patch(harness: ActivityHarness, operations: Patch) -> None:
    """Somebody else edits the StatefulSet."""
    await harness.cluster.patch(STATEFUL_SET, "kube-etcd", harness.target.user_cluster, operations)


async def until(harness: ActivityHarness, holds: Callable[[StatefulSet | None], bool]) -> StatefulSet:
    found = await harness.cluster.wait_for(
        STATEFUL_SET, "kube-etcd", harness.target.user_cluster, holds, seconds=30
    )
    assert found is not None
    return found


def stands(harness: ActivityHarness) -> Callable[[StatefulSet | None], bool]:
    def holds(found: StatefulSet | None) -> bool:
        assert found is not None
        strategy = found["spec"]["updateStrategy"]
        return strategy == ON_DELETE and flag_of(found, harness.target) == harness.target.flag.existing

    return holds


async def test_guard_reapplies_a_reverted_strategy(guarded: ActivityHarness) -> None:
    async with guard(guarded):
        for _ in range(3):
            await patch(guarded, ROLLING)
            await until(guarded, stands(guarded))


async def test_guard_runs_while_another_replacement_has_locked_the_node(guarded: ActivityHarness) -> None:
    """A run that goes on after its removal may wait for hours here; the survivors are as few as in a hold."""
    await give_to(guarded, "another-cluster")
    input, environment = guarded.input(StepInput, Phase.CLEANING), ActivityEnvironment()
    waiting = asyncio.ensure_future(environment.run(NodeActivities(guarded.tools).take_node, input))
    await patch(guarded, ROLLING)
    await until(guarded, stands(guarded))
    assert not waiting.done()
    environment.cancel()
    await asyncio.gather(waiting, return_exceptions=True)


async def test_guard_reapplies_a_reverted_flag(guarded: ActivityHarness) -> None:
    target = guarded.target
    async with guard(guarded):
        await patch(guarded, [{"op": "replace", "path": target.flag.path, "value": target.flag.original}])
        await until(guarded, stands(guarded))


async def test_guard_reapplies_edits_reverted_before_it_started(guarded: ActivityHarness) -> None:
    await patch(guarded, ROLLING)
    async with guard(guarded):
        await until(guarded, stands(guarded))


async def test_guard_reapplies_a_reverted_service_edit(
    guarded: ActivityHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also if only the Service is reverted: an operator writes it after the StatefulSet."""
    monkeypatch.setattr(watchdog, "NEIGHBOURS_SECONDS", 0.1)
    namespace = guarded.target.user_cluster
    spec = {"clusterIP": "None", "selector": {"app": "kube-etcd"}, "ports": [{"port": 2380}]}
    await guarded.cluster.create(SERVICE, {"metadata": {"name": "guarded"}, "spec": spec}, namespace)
    guarded.target = guarded.target.model_copy(update={"service_to_widen": "guarded"})

    async def is_widened() -> None:
        await guarded.cluster.wait_for(
            SERVICE,
            "guarded",
            namespace,
            lambda found: found is not None and found.publishes_all_pods,
            seconds=30,
        )

    async with guard(guarded):
        await is_widened()
        hidden: Patch = [{"op": "remove", "path": "/spec/publishNotReadyAddresses"}]
        await guarded.cluster.patch(SERVICE, "guarded", namespace, hidden)
        await is_widened()


async def test_a_service_that_may_not_be_changed_does_not_keep_the_guard_from_the_strategy(
    guarded: ActivityHarness,
) -> None:
    guarded.target = guarded.target.model_copy(update={"service_to_widen": "guarded"})
    guarded.tools = without_services(guarded.tools)
    async with guard(guarded):
        await patch(guarded, ROLLING)
        await until(guarded, stands(guarded))


async def test_another_edit_is_left_as_it_is(guarded: ActivityHarness) -> None:
    labels: Patch = [{"op": "add", "path": "/spec/template/metadata/labels/edited", "value": "yes"}]
    async with guard(guarded):
        await patch(guarded, [*labels, *ROLLING])
        found = await until(guarded, stands(guarded))
    assert found["spec"]["template"]["metadata"]["labels"]["edited"] == "yes"


async def test_nothing_is_guarded_before_the_removal(guarded: ActivityHarness) -> None:
    """Before the removal, a reverted edit causes a rollback and is never reapplied."""
    await patch(guarded, ROLLING)
    async with guard(guarded, Phase.DRAINING) as ended:
        assert "nothing to guard" in (await asyncio.wait_for(ended, 30)).note  # type: ignore[attr-defined]
    assert (await guarded.stateful_set())["spec"]["updateStrategy"] != ON_DELETE


async def test_the_guard_ends_with_the_record(guarded: ActivityHarness) -> None:
    """A guard stops writing once its record is taken over."""
    async with guard(guarded):
        await patch(guarded, ROLLING)
        await until(guarded, stands(guarded))
        next_run = guarded.input(StepInput, Phase.CLEANING)
        await guarded.run(StatefulSetActivities(guarded.tools).join_existing_on_delete, next_run)
        await patch(guarded, ROLLING)
        with pytest.raises(Exception, match="did not come"):
            await guarded.cluster.wait_for(
                STATEFUL_SET, "kube-etcd", guarded.target.user_cluster, stands(guarded), seconds=2
            )


@pytest.mark.parametrize("phase", [Phase.RESTORING, Phase.VERIFYING])
async def test_flag_restored_after_the_promotion_stays_restored(
    guarded: ActivityHarness, phase: Phase
) -> None:
    target = guarded.target
    await patch(guarded, [{"op": "replace", "path": target.flag.path, "value": target.flag.original}])
    async with guard(guarded, phase):
        await patch(guarded, ROLLING)
        found = await until(guarded, lambda found: (found or {})["spec"]["updateStrategy"] == ON_DELETE)
        assert flag_of(found, target) == target.flag.original


@pytest.mark.parametrize("phase", [Phase.RESTORING, Phase.VERIFYING])
async def test_a_strategy_that_is_back_once_the_new_member_is_a_voter_is_not_guarded(
    guarded: ActivityHarness, phase: Phase
) -> None:
    await patch(guarded, ROLLING)
    async with guard(guarded, phase) as ended:
        assert "nothing to guard" in (await asyncio.wait_for(ended, 30)).note  # type: ignore[attr-defined]
    assert (await guarded.stateful_set())["spec"]["updateStrategy"] != ON_DELETE


async def test_guard_is_restarted_if_its_record_is_deleted(guarded: ActivityHarness) -> None:
    """The guard may no longer write, and must not seem active; the next attempt recreates the record."""
    await guarded.run(
        StatefulSetActivities(guarded.tools).join_existing_on_delete, guarded.input(StepInput, Phase.CLEANING)
    )
    async with guard(guarded, Phase.HELD, Phase.CLEANING) as first:
        await patch(guarded, ROLLING)
        await until(guarded, stands(guarded))
        await delete_record(guarded)
        await patch(guarded, ROLLING)
        with pytest.raises(RecordGone):
            await asyncio.wait_for(first, 30)
    async with guard(guarded, Phase.HELD, Phase.CLEANING):
        await until(guarded, stands(guarded))


async def test_a_wait_under_guard_ends_with_the_record(guarded: ActivityHarness) -> None:
    """The step that waits for the new member must not continue either."""

    async def wait() -> None:
        async with (
            fenced(guarded.tools, guarded.input(StepInput, Phase.REJOINING)) as attempt,
            asyncio.timeout(30),
            watchdog_of_edit(guarded.tools, attempt, guarded.target),
        ):
            await delete_record(guarded)
            await patch(guarded, ROLLING)
            await asyncio.Event().wait()

    with pytest.raises(RecordGone):
        await ActivityEnvironment().run(wait)


async def delete_record(harness: ActivityHarness) -> None:
    namespace = harness.target.user_cluster
    found = await harness.cluster.get(CONFIG_MAP, SETTINGS.record, namespace)
    assert found is not None
    await harness.cluster.delete(CONFIG_MAP, SETTINGS.record, namespace, uid=found["metadata"]["uid"])
