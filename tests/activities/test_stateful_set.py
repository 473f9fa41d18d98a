"""Flag and update strategy: changed in one patch, and back exactly as they were."""

from dataclasses import replace

import pytest

from activities import restart
from activities.node import NodeActivities
from activities.restart import RestartActivities
from activities.stateful_set import StatefulSetActivities
from replace_etcd.cluster import POD, SERVICE, STATEFUL_SET, Object
from replace_etcd.errors import Forbidden, LockLost, PreconditionFailed
from replace_etcd.kubernetes.edits.headless_service import must_name_all_pods
from replace_etcd.kubernetes.edits.stateful_set import flag_in_pod, flag_of, must_be_edited
from replace_etcd.kubernetes.shapes.pod_template import template_digest
from replace_etcd.models.phase import Phase
from replace_etcd.models.steps import StepInput
from tests.support.activity_bench import SETTINGS, Bench, without_services
from tests.support.lab.world import World

NEW, EXISTING = "--initial-cluster-state=new", "--initial-cluster-state=existing"


async def state(bench: Bench) -> tuple[str | None, object]:
    found = await bench.stateful_set()
    return flag_of(found, bench.target), found["spec"]["updateStrategy"]


async def edit(bench: Bench, path: str, value: object) -> None:
    """Somebody else's edit."""
    operation = {"op": "replace", "path": path, "value": value}
    await bench.cluster.patch(STATEFUL_SET, "kube-etcd", bench.target.user_cluster, [operation])


async def test_both_change_and_each_step_can_be_repeated(bench: Bench) -> None:
    await bench.claim()
    activities = StatefulSetActivities(bench.tools)
    for _ in range(2):
        await bench.run(activities.join_existing_on_delete, bench.input(StepInput))
        assert await state(bench) == (EXISTING, {"type": "OnDelete"})
    await must_be_edited(bench.tools, bench.target)
    for _ in range(2):
        await bench.run(activities.restore_initial_cluster_state, bench.input(StepInput))
        assert await state(bench) == (NEW, {"type": "OnDelete"})


@pytest.mark.parametrize("annotations", [None, {"team": "a"}])
async def test_the_service_names_new_pods_until_the_strategy_is_back(
    bench: Bench, annotations: dict[str, str] | None
) -> None:
    """Otherwise the others would never find a member whose readiness probe asks whether it is in sync."""
    metadata = {"name": "peers"} | ({"annotations": annotations} if annotations else {})
    spec = {"clusterIP": "None", "selector": {"app": "kube-etcd"}, "ports": [{"port": 2380}]}
    made = await bench.cluster.create(
        SERVICE, {"metadata": metadata, "spec": spec}, bench.target.user_cluster
    )
    bench.target = bench.target.model_copy(update={"service_to_widen": "peers"})
    await bench.claim()
    activities = StatefulSetActivities(bench.tools)

    async def service() -> Object:
        found = await bench.cluster.get(SERVICE, "peers", bench.target.user_cluster)
        assert found is not None
        return found

    for restore in (activities.restore_update_strategy, activities.restore_flag_and_strategy):
        with pytest.raises(PreconditionFailed, match="somebody reverted Service peers"):
            await must_name_all_pods(bench.tools, bench.target)
        for _ in range(2):
            await bench.run(activities.join_existing_on_delete, bench.input(StepInput))
            assert (await service())["spec"]["publishNotReadyAddresses"] is True
        await must_name_all_pods(bench.tools, bench.target)
        await bench.run(activities.restore_initial_cluster_state, bench.input(StepInput))
        for _ in range(2):
            await bench.run(restore, bench.input(StepInput))
            found = await service()
            assert found["spec"] == made["spec"]
            assert (found["metadata"].get("annotations") or None) == annotations


async def test_a_service_that_may_not_be_changed_holds_up_no_way_back(bench: Bench) -> None:
    await bench.claim()
    await bench.run(StatefulSetActivities(bench.tools).join_existing_on_delete, bench.input(StepInput))
    bench.target = bench.target.model_copy(update={"service_to_widen": "peers"})
    activities = StatefulSetActivities(without_services(bench.tools))
    with pytest.raises(Forbidden):  # before the removal there is a way back
        await bench.run(activities.join_existing_on_delete, bench.input(StepInput))
    done = await bench.run(activities.restore_flag_and_strategy, bench.input(StepInput, Phase.ROLLING_BACK))
    assert await state(bench) == (NEW, {"type": "RollingUpdate"})
    assert done.left[0].startswith("Service peers still names pods that are not Ready (403 Forbidden")
    bench.target = bench.target.model_copy(update={"is_removed": True})
    await bench.run(activities.join_existing_on_delete, bench.input(StepInput, Phase.ADDING))
    assert await state(bench) == (EXISTING, {"type": "OnDelete"})


async def test_a_late_change_of_the_service_finds_another_version(bench: Bench) -> None:
    spec = {"clusterIP": "None", "selector": {"app": "kube-etcd"}, "ports": [{"port": 2380}]}
    manifest = {"metadata": {"name": "late"}, "spec": spec}
    before = await bench.cluster.create(SERVICE, manifest, bench.target.user_cluster)
    bench.target = bench.target.model_copy(update={"service_to_widen": "late"})
    await bench.claim()
    activities = StatefulSetActivities(bench.tools)
    await bench.run(activities.restore_flag_and_strategy, bench.input(StepInput, Phase.ROLLING_BACK))
    after = await bench.cluster.get(SERVICE, "late", bench.target.user_cluster)
    assert after is not None
    assert after["metadata"]["resourceVersion"] != before["metadata"]["resourceVersion"]
    assert (after["spec"], after["metadata"].get("annotations") or {}) == (before["spec"], {})


@pytest.mark.parametrize(
    ("path", "value"),
    [("/spec/template/spec/containers/0/args/1", EXISTING), ("/spec/updateStrategy", {"type": "OnDelete"})],
)
async def test_one_of_the_two_may_be_there_from_a_runbook_half_done(
    bench: Bench, path: str, value: object
) -> None:
    await bench.claim()
    await edit(bench, path, value)
    await bench.run(StatefulSetActivities(bench.tools).join_existing_on_delete, bench.input(StepInput))
    assert await state(bench) == (EXISTING, {"type": "OnDelete"})


async def test_the_edit_is_found_after_the_settings_have_changed(bench: Bench) -> None:
    """Otherwise the StatefulSet looks deleted, and keeps `existing` and `OnDelete` for ever."""
    await bench.claim()
    activities = StatefulSetActivities(bench.tools)
    await bench.run(activities.join_existing_on_delete, bench.input(StepInput))
    renamed = SETTINGS.model_copy(update={"stateful_set": "another"})
    activities = StatefulSetActivities(replace(bench.tools, settings=renamed))
    await bench.run(activities.restore_flag_and_strategy, bench.input(StepInput, Phase.ROLLING_BACK))
    assert await state(bench) == (NEW, {"type": "RollingUpdate"})


async def test_a_strategy_without_rolling_update_stays_without_it(bench: Bench) -> None:
    await bench.claim()
    activities = StatefulSetActivities(bench.tools)
    assert (await state(bench))[1] == {"type": "RollingUpdate"}
    await bench.run(activities.join_existing_on_delete, bench.input(StepInput))
    await bench.run(activities.restore_flag_and_strategy, bench.input(StepInput, Phase.ROLLING_BACK))
    assert await state(bench) == (NEW, {"type": "RollingUpdate"})


async def test_an_edit_that_somebody_reverts_is_noticed(bench: Bench) -> None:
    await bench.claim()
    activities = StatefulSetActivities(bench.tools)
    await bench.run(activities.join_existing_on_delete, bench.input(StepInput))
    await edit(bench, "/spec/updateStrategy", {"type": "RollingUpdate"})
    with pytest.raises(PreconditionFailed, match="reverted"):
        await must_be_edited(bench.tools, bench.target)


async def test_a_template_that_is_not_the_one_of_the_plan_is_not_touched(bench: Bench) -> None:
    await bench.claim()
    await edit(bench, "/spec/template/spec/containers/0/args/1", "--initial-cluster-state=other")
    with pytest.raises(PreconditionFailed, match="somebody else"):
        await bench.run(StatefulSetActivities(bench.tools).join_existing_on_delete, bench.input(StepInput))
    assert (await state(bench))[1] == {"type": "RollingUpdate"}


async def test_the_compensation_moves_the_version_even_where_nothing_was_changed(bench: Bench) -> None:
    """A late first patch tests the resourceVersion: so it must not be the one that the patch has read."""
    await bench.claim()
    before = await bench.stateful_set()
    late = bench.input(StepInput)
    activities = StatefulSetActivities(bench.tools)
    await bench.run(activities.restore_flag_and_strategy, bench.input(StepInput, Phase.ROLLING_BACK))
    after = await bench.stateful_set()
    assert after["metadata"]["resourceVersion"] != before["metadata"]["resourceVersion"]
    assert (after["spec"], after["metadata"].get("annotations") or {}) == (before["spec"], {})
    with pytest.raises(LockLost):
        await bench.run(activities.join_existing_on_delete, late)
    assert await state(bench) == (NEW, {"type": "RollingUpdate"})


async def test_a_flag_that_somebody_else_changed_is_left_and_reported(bench: Bench, world: World) -> None:
    await bench.claim()
    await world.until_pods(lambda pods: "kube-etcd-0" in pods)
    activities = StatefulSetActivities(bench.tools)
    await bench.run(activities.join_existing_on_delete, bench.input(StepInput))
    await edit(bench, "/spec/template/spec/containers/0/args/1", "--initial-cluster-state=other")
    done = await bench.run(activities.restore_flag_and_strategy, bench.input(StepInput, Phase.ROLLING_BACK))
    assert await state(bench) == ("--initial-cluster-state=other", {"type": "OnDelete"})
    assert "somebody else has changed" in done.left[0]
    assert "a rollout would restart kube-etcd-0" in done.left[1]


async def test_a_stateful_set_that_was_made_anew_leaves_nothing_to_put_back(bench: Bench) -> None:
    await bench.claim()
    bench.target = bench.target.model_copy(update={"stateful_set_uid": "another"})
    activities = StatefulSetActivities(bench.tools)
    done = await bench.run(activities.restore_flag_and_strategy, bench.input(StepInput, Phase.ROLLING_BACK))
    assert done.note.startswith("nothing to do")


async def test_where_nothing_would_bring_the_pod_back_it_is_not_replaced(bench: Bench) -> None:
    await bench.claim()
    await edit(bench, "/spec/replicas", 1)  # the failed replica is kube-etcd-1
    restart = RestartActivities(bench.tools)
    done = await bench.run(restart.replace_pod_with_wrong_flag, bench.input(StepInput, Phase.ROLLING_BACK))
    assert done.note.startswith("nothing to do")


async def test_a_successor_that_would_carry_the_flag_of_somebody_else_is_not_waited_for(bench: Bench) -> None:
    await bench.claim()
    await edit(bench, "/spec/replicas", 3)
    await edit(bench, "/spec/template/spec/containers/0/args/1", "--initial-cluster-state=other")
    restart = RestartActivities(bench.tools)
    bench.target = bench.target.model_copy(update={"replica": "kube-etcd-2", "ordinal": 2})
    done = await bench.run(restart.replace_pod_with_wrong_flag, bench.input(StepInput, Phase.ROLLING_BACK))
    assert "its successor would carry --initial-cluster-state=other" in done.left[0]


async def test_no_pod_is_waited_for_that_cannot_be_made(bench: Bench, world: World) -> None:
    """Its claim is being deleted, and the utility Pod, which holds the volume, goes last."""
    await bench.claim()
    await edit(bench, "/spec/replicas", 3)
    claim = world.claim(bench.target.claim)
    claim["metadata"]["finalizers"] = ["example.com/held"]
    await world.create("persistentvolumeclaims", claim)
    await world.client.delete("persistentvolumeclaims", bench.target.claim, world.namespace)
    restart, node = RestartActivities(bench.tools), NodeActivities(bench.tools)
    await bench.run(node.wait_until_failed_pod_is_gone, bench.input(StepInput, Phase.DRAINING))
    done = await bench.run(restart.replace_pod_with_wrong_flag, bench.input(StepInput, Phase.ROLLING_BACK))
    assert "is being deleted" in done.note
    released = {"metadata": {"finalizers": None}}
    await world.client.patch("persistentvolumeclaims", bench.target.claim, released, world.namespace)


async def test_a_survivor_that_was_re_created_is_not_restarted_by_the_rollback(
    bench: Bench, world: World
) -> None:
    """It carries `existing`: with the strategy back, the controller would restart it while a member is down."""
    await bench.claim()
    activities = StatefulSetActivities(bench.tools)
    await world.until_pods(lambda pods: "kube-etcd-0" in pods)
    await bench.run(activities.join_existing_on_delete, bench.input(StepInput))
    pod = await bench.cluster.get(POD, "kube-etcd-0", bench.target.user_cluster)
    assert pod is not None
    await bench.cluster.delete(
        POD, "kube-etcd-0", bench.target.user_cluster, uid=pod["metadata"]["uid"], grace=0
    )
    await world.until_pods(lambda pods: flag_in_pod(pods.get("kube-etcd-0", {}), bench.target) == EXISTING)
    done = await bench.run(activities.restore_flag_and_strategy, bench.input(StepInput, Phase.ROLLING_BACK))
    assert await state(bench) == (NEW, {"type": "OnDelete"})
    assert "kube-etcd-0" in done.left[0]


async def test_another_edit_of_the_template_is_noticed(bench: Bench) -> None:
    """A rollout restart, or an upgrade: before the removal it means roll back."""
    await bench.claim()
    before = await bench.stateful_set()
    digest = template_digest(before, bench.target.flag)
    bench.target = bench.target.model_copy(update={"template_digest": digest})
    activities = StatefulSetActivities(bench.tools)
    await bench.run(activities.join_existing_on_delete, bench.input(StepInput))
    await must_be_edited(bench.tools, bench.target)
    await edit(bench, "/spec/template/spec/containers/0/image", "etcd:next")
    with pytest.raises(PreconditionFailed, match="a rollout or an upgrade"):
        await must_be_edited(bench.tools, bench.target)


async def test_a_rollout_of_somebody_else_is_not_set_off_by_the_rollback(bench: Bench, world: World) -> None:
    await bench.claim()
    activities = StatefulSetActivities(bench.tools)
    await world.until_pods(lambda pods: "kube-etcd-0" in pods)
    await bench.run(activities.join_existing_on_delete, bench.input(StepInput))
    await edit(bench, "/spec/template/spec/containers/0/image", "etcd:next")
    done = await bench.run(activities.restore_flag_and_strategy, bench.input(StepInput, Phase.ROLLING_BACK))
    assert await state(bench) == (NEW, {"type": "OnDelete"})
    assert "a rollout would restart kube-etcd-0" in done.left[0]


async def test_a_successor_that_nobody_makes_is_not_waited_for_without_end(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Under `OrderedReady` none is made while a lower ordinal is not Ready: a second member may have died."""
    monkeypatch.setattr(restart, "REPLACED_SECONDS", 0.5)
    await bench.claim()
    await edit(bench, "/spec/replicas", 2)
    input = bench.input(StepInput, Phase.ROLLING_BACK)
    done = await bench.run(restart.RestartActivities(bench.tools).replace_pod_with_wrong_flag, input)
    assert "the pod is not re-created yet" in done.note
    assert done.left == []
