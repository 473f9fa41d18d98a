"""Flag and update strategy: changed in one patch, and back exactly as they were."""

from dataclasses import replace

import pytest

from activities.replacement import restart
from activities.replacement.node import NodeActivities
from activities.replacement.restart import RestartActivities
from activities.replacement.stateful_set import StatefulSetActivities
from replace_etcd.etcd.template import StatefulSetTemplate
from replace_etcd.kubernetes.cluster import POD, SERVICE, STATEFUL_SET
from replace_etcd.kubernetes.edits.headless_service import must_publish_all_pods
from replace_etcd.kubernetes.edits.patches import added
from replace_etcd.kubernetes.edits.stateful_set import flag_in_pod, flag_of, must_be_edited
from replace_etcd.kubernetes.objects import Object, Pod
from replace_etcd.kubernetes.shapes.pod_template import template_digest
from replace_etcd.models.data_volume import EmptyDir
from replace_etcd.models.errors import Forbidden, LockLost, PreconditionFailed, Unreachable
from replace_etcd.models.phase import Phase
from replace_etcd.models.steps import StepInput
from tests.support.activity_harness import SETTINGS, ActivityHarness, without_services
from tests.support.lab.scratch_namespace import ScratchNamespace

pytestmark = pytest.mark.tier("ci")

NEW, EXISTING = "--initial-cluster-state=new", "--initial-cluster-state=existing"


async def state(harness: ActivityHarness) -> tuple[str | None, object]:
    found = await harness.stateful_set()
    return flag_of(found, harness.target), found["spec"]["updateStrategy"]


async def edit(harness: ActivityHarness, path: str, value: object) -> None:
    """Somebody else's edit."""
    operation = {"op": "replace", "path": path, "value": value}
    await harness.cluster.patch(STATEFUL_SET, "kube-etcd", harness.target.user_cluster, [operation])


async def test_flag_and_strategy_change_together_and_each_step_is_idempotent(
    harness: ActivityHarness,
) -> None:
    await harness.claim()
    activities = StatefulSetActivities(harness.tools)
    for _ in range(2):
        await harness.run(activities.join_existing_on_delete, harness.input(StepInput))
        assert await state(harness) == (EXISTING, {"type": "OnDelete"})
    await must_be_edited(harness.tools, harness.target)
    for _ in range(2):
        await harness.run(activities.restore_initial_cluster_state, harness.input(StepInput))
        assert await state(harness) == (NEW, {"type": "OnDelete"})


@pytest.mark.parametrize("annotations", [None, {"team": "a"}])
async def test_service_publishes_unready_pods_until_the_strategy_is_restored(
    harness: ActivityHarness, annotations: dict[str, str] | None
) -> None:
    """Otherwise the others would never find a member whose readiness probe asks whether it is in sync."""
    metadata = {"name": "peers"} | ({"annotations": annotations} if annotations else {})
    spec = {"clusterIP": "None", "selector": {"app": "kube-etcd"}, "ports": [{"port": 2380}]}
    made = await harness.cluster.create(
        SERVICE, {"metadata": metadata, "spec": spec}, harness.target.user_cluster
    )
    harness.target = harness.target.model_copy(update={"service_to_widen": "peers"})
    await harness.claim()
    activities = StatefulSetActivities(harness.tools)

    async def service() -> Object:
        found = await harness.cluster.get(SERVICE, "peers", harness.target.user_cluster)
        assert found is not None
        return found

    move_in_place = harness.target.model_copy(update={"in_place": True, "volume_to_leave": "old"})
    await must_publish_all_pods(harness.tools, move_in_place)
    for restore in (activities.restore_update_strategy, activities.restore_flag_and_strategy):
        with pytest.raises(PreconditionFailed, match="somebody reverted Service peers"):
            await must_publish_all_pods(harness.tools, harness.target)
        for _ in range(2):
            await harness.run(activities.join_existing_on_delete, harness.input(StepInput))
            assert (await service())["spec"]["publishNotReadyAddresses"] is True
        await must_publish_all_pods(harness.tools, harness.target)
        await harness.run(activities.restore_initial_cluster_state, harness.input(StepInput))
        for _ in range(2):
            await harness.run(restore, harness.input(StepInput))
            found = await service()
            assert found["spec"] == made["spec"]
            assert (found["metadata"].get("annotations") or None) == annotations


async def test_forbidden_service_change_does_not_block_the_rollback(harness: ActivityHarness) -> None:
    await harness.claim()
    await harness.run(StatefulSetActivities(harness.tools).join_existing_on_delete, harness.input(StepInput))
    harness.target = harness.target.model_copy(update={"service_to_widen": "peers"})
    activities = StatefulSetActivities(without_services(harness.tools))
    with pytest.raises(Forbidden):  # before the removal the run can roll back
        await harness.run(activities.join_existing_on_delete, harness.input(StepInput))
    done = await harness.run(
        activities.restore_flag_and_strategy, harness.input(StepInput, Phase.ROLLING_BACK)
    )
    assert await state(harness) == (NEW, {"type": "RollingUpdate"})
    assert done.left[0].startswith("Service peers still names pods that are not Ready: 403 Forbidden")
    harness.target = harness.target.model_copy(update={"is_removed": True})
    await harness.run(activities.join_existing_on_delete, harness.input(StepInput, Phase.ADDING))
    assert await state(harness) == (EXISTING, {"type": "OnDelete"})


async def test_stale_service_patch_meets_a_newer_resource_version(harness: ActivityHarness) -> None:
    spec = {"clusterIP": "None", "selector": {"app": "kube-etcd"}, "ports": [{"port": 2380}]}
    manifest = {"metadata": {"name": "late"}, "spec": spec}
    before = await harness.cluster.create(SERVICE, manifest, harness.target.user_cluster)
    harness.target = harness.target.model_copy(update={"service_to_widen": "late"})
    await harness.claim()
    activities = StatefulSetActivities(harness.tools)
    await harness.run(activities.restore_flag_and_strategy, harness.input(StepInput, Phase.ROLLING_BACK))
    after = await harness.cluster.get(SERVICE, "late", harness.target.user_cluster)
    assert after is not None
    assert after["metadata"]["resourceVersion"] != before["metadata"]["resourceVersion"]
    assert (after["spec"], after["metadata"].get("annotations") or {}) == (before["spec"], {})


@pytest.mark.parametrize(
    ("path", "value"),
    [("/spec/template/spec/containers/0/args/1", EXISTING), ("/spec/updateStrategy", {"type": "OnDelete"})],
)
async def test_flag_or_strategy_may_already_be_set_by_a_half_done_runbook(
    harness: ActivityHarness, path: str, value: object
) -> None:
    await harness.claim()
    await edit(harness, path, value)
    await harness.run(StatefulSetActivities(harness.tools).join_existing_on_delete, harness.input(StepInput))
    assert await state(harness) == (EXISTING, {"type": "OnDelete"})


async def test_the_edit_is_found_after_the_settings_have_changed(harness: ActivityHarness) -> None:
    """Otherwise the StatefulSet looks deleted, and keeps `existing` and `OnDelete` for ever."""
    await harness.claim()
    activities = StatefulSetActivities(harness.tools)
    await harness.run(activities.join_existing_on_delete, harness.input(StepInput))
    renamed = SETTINGS.model_copy(update={"stateful_set": "another"})
    activities = StatefulSetActivities(replace(harness.tools, settings=renamed))
    await harness.run(activities.restore_flag_and_strategy, harness.input(StepInput, Phase.ROLLING_BACK))
    assert await state(harness) == (NEW, {"type": "RollingUpdate"})


async def test_a_strategy_without_rolling_update_stays_without_it(harness: ActivityHarness) -> None:
    await harness.claim()
    activities = StatefulSetActivities(harness.tools)
    assert (await state(harness))[1] == {"type": "RollingUpdate"}
    await harness.run(activities.join_existing_on_delete, harness.input(StepInput))
    await harness.run(activities.restore_flag_and_strategy, harness.input(StepInput, Phase.ROLLING_BACK))
    assert await state(harness) == (NEW, {"type": "RollingUpdate"})


async def test_strategy_that_somebody_has_set_survives_a_retry_of_the_rollback(harness, monkeypatch):
    async def is_lost(*_):
        raise Unreachable("no route")

    theirs = {"type": "RollingUpdate", "rollingUpdate": {"partition": 3}}
    await harness.claim()
    activities = StatefulSetActivities(harness.tools)
    await harness.run(activities.join_existing_on_delete, harness.input(StepInput))
    await edit(harness, "/spec/updateStrategy", theirs)
    with monkeypatch.context() as patched:
        patched.setattr(StatefulSetTemplate, "restore_strategy", is_lost)
        with pytest.raises(Unreachable):
            await harness.run(
                activities.restore_flag_and_strategy, harness.input(StepInput, Phase.ROLLING_BACK)
            )
    assert await state(harness) == (NEW, {"type": "OnDelete"})
    await harness.run(activities.restore_flag_and_strategy, harness.input(StepInput, Phase.ROLLING_BACK))
    assert await state(harness) == (NEW, theirs)
    assert (await harness.stateful_set()).annotations == {}


async def test_an_edit_that_somebody_reverts_is_noticed(harness: ActivityHarness) -> None:
    await harness.claim()
    activities = StatefulSetActivities(harness.tools)
    await harness.run(activities.join_existing_on_delete, harness.input(StepInput))
    await edit(harness, "/spec/updateStrategy", {"type": "RollingUpdate"})
    with pytest.raises(PreconditionFailed, match="reverted"):
        await must_be_edited(harness.tools, harness.target)


async def test_a_template_that_is_not_the_one_of_the_plan_is_not_touched(harness: ActivityHarness) -> None:
    await harness.claim()
    await edit(harness, "/spec/template/spec/containers/0/args/1", "--initial-cluster-state=other")
    with pytest.raises(PreconditionFailed, match="somebody else"):
        await harness.run(
            StatefulSetActivities(harness.tools).join_existing_on_delete, harness.input(StepInput)
        )
    assert (await state(harness))[1] == {"type": "RollingUpdate"}


async def test_the_compensation_moves_the_version_even_where_nothing_was_changed(
    harness: ActivityHarness,
) -> None:
    """A stale first patch tests the resourceVersion, which must therefore differ from the one that it has read."""
    await harness.claim()
    before = await harness.stateful_set()
    late = harness.input(StepInput)
    activities = StatefulSetActivities(harness.tools)
    await harness.run(activities.restore_flag_and_strategy, harness.input(StepInput, Phase.ROLLING_BACK))
    after = await harness.stateful_set()
    assert after["metadata"]["resourceVersion"] != before["metadata"]["resourceVersion"]
    assert (after["spec"], after["metadata"].get("annotations") or {}) == (before["spec"], {})
    with pytest.raises(LockLost):
        await harness.run(activities.join_existing_on_delete, late)
    assert await state(harness) == (NEW, {"type": "RollingUpdate"})


async def test_a_flag_that_somebody_else_changed_is_left_and_reported(
    harness: ActivityHarness, scratch: ScratchNamespace
) -> None:
    await harness.claim()
    await scratch.until_pods(lambda pods: "kube-etcd-0" in pods)
    activities = StatefulSetActivities(harness.tools)
    await harness.run(activities.join_existing_on_delete, harness.input(StepInput))
    await edit(harness, "/spec/template/spec/containers/0/args/1", "--initial-cluster-state=other")
    done = await harness.run(
        activities.restore_flag_and_strategy, harness.input(StepInput, Phase.ROLLING_BACK)
    )
    assert await state(harness) == ("--initial-cluster-state=other", {"type": "OnDelete"})
    assert "somebody else has changed" in done.left[0]
    assert "a rollout would restart kube-etcd-0" in done.left[1]


async def test_recreated_stateful_set_needs_no_restore(harness: ActivityHarness) -> None:
    await harness.claim()
    harness.target = harness.target.model_copy(update={"stateful_set_uid": "another"})
    activities = StatefulSetActivities(harness.tools)
    done = await harness.run(
        activities.restore_flag_and_strategy, harness.input(StepInput, Phase.ROLLING_BACK)
    )
    assert done.note.startswith("nothing to do")


async def test_pod_is_not_deleted_if_it_would_not_be_recreated(harness: ActivityHarness) -> None:
    await harness.claim()
    await edit(harness, "/spec/replicas", 1)  # the failed replica is kube-etcd-1
    restart = RestartActivities(harness.tools)
    done = await harness.run(
        restart.replace_pod_with_wrong_flag, harness.input(StepInput, Phase.ROLLING_BACK)
    )
    assert done.note.startswith("nothing to do")


async def test_a_successor_that_would_carry_the_flag_of_somebody_else_is_not_waited_for(
    harness: ActivityHarness,
) -> None:
    await harness.claim()
    await edit(harness, "/spec/replicas", 3)
    await edit(harness, "/spec/template/spec/containers/0/args/1", "--initial-cluster-state=other")
    restart = RestartActivities(harness.tools)
    harness.target = harness.target.model_copy(update={"replica": "kube-etcd-2", "ordinal": 2})
    done = await harness.run(
        restart.replace_pod_with_wrong_flag, harness.input(StepInput, Phase.ROLLING_BACK)
    )
    assert "the new pod would have --initial-cluster-state=other" in done.left[0]


async def test_pod_that_cannot_be_created_is_not_waited_for(
    harness: ActivityHarness, scratch: ScratchNamespace
) -> None:
    """The pod's claim is being deleted, and the utility Pod, which holds the volume, is deleted last."""
    await harness.claim()
    await edit(harness, "/spec/replicas", 3)
    claim = scratch.claim(harness.target.claim)
    claim["metadata"]["finalizers"] = ["example.com/held"]
    await scratch.create("persistentvolumeclaims", claim)
    await scratch.client.delete("persistentvolumeclaims", harness.target.claim, scratch.namespace)
    restart, node = RestartActivities(harness.tools), NodeActivities(harness.tools)
    await harness.run(node.wait_until_failed_pod_is_gone, harness.input(StepInput, Phase.DRAINING))
    done = await harness.run(
        restart.replace_pod_with_wrong_flag, harness.input(StepInput, Phase.ROLLING_BACK)
    )
    assert "is being deleted" in done.note
    released = {"metadata": {"finalizers": None}}
    await scratch.client.patch("persistentvolumeclaims", harness.target.claim, released, scratch.namespace)


async def test_a_survivor_that_was_re_created_is_not_restarted_by_the_rollback(
    harness: ActivityHarness, scratch: ScratchNamespace
) -> None:
    """It carries `existing`: with the strategy back, the controller would restart it while a member is down."""
    await harness.claim()
    activities = StatefulSetActivities(harness.tools)
    await scratch.until_pods(lambda pods: "kube-etcd-0" in pods)
    await harness.run(activities.join_existing_on_delete, harness.input(StepInput))
    pod = await harness.cluster.get(POD, "kube-etcd-0", harness.target.user_cluster)
    assert pod is not None
    await harness.cluster.delete(
        POD, "kube-etcd-0", harness.target.user_cluster, uid=pod["metadata"]["uid"], grace=0
    )
    await scratch.until_pods(
        lambda pods: flag_in_pod(Pod(pods.get("kube-etcd-0", {})), harness.target) == EXISTING
    )
    done = await harness.run(
        activities.restore_flag_and_strategy, harness.input(StepInput, Phase.ROLLING_BACK)
    )
    assert await state(harness) == (NEW, {"type": "OnDelete"})
    assert "kube-etcd-0" in done.left[0]


async def test_another_edit_of_the_template_is_noticed(harness: ActivityHarness) -> None:
    """A rollout restart, or an upgrade: before the removal it means roll back."""
    await harness.claim()
    before = await harness.stateful_set()
    digest = template_digest(before, harness.target.flag)
    harness.target = harness.target.model_copy(update={"template_digest": digest})
    activities = StatefulSetActivities(harness.tools)
    await harness.run(activities.join_existing_on_delete, harness.input(StepInput))
    await must_be_edited(harness.tools, harness.target)
    await edit(harness, "/spec/template/spec/containers/0/image", "etcd:next")
    with pytest.raises(PreconditionFailed, match="a rollout or an upgrade"):
        await must_be_edited(harness.tools, harness.target)


async def test_without_a_claim_the_hook_stays_until_the_removal(harness: ActivityHarness) -> None:
    pointer, lifecycle = "/spec/template/spec/containers/0/lifecycle", {"preStop": {"sleep": {"seconds": 1}}}
    await harness.claim()
    await harness.run(StatefulSetActivities(harness.tools).join_existing_on_delete, harness.input(StepInput))
    await harness.cluster.patch(
        STATEFUL_SET, "kube-etcd", harness.target.user_cluster, [added(pointer, lifecycle)]
    )
    flag = harness.target.flag.model_copy(update={"lifecycles": {pointer: lifecycle}})
    target = harness.target.model_copy(update={"flag": flag})
    with pytest.raises(PreconditionFailed, match="put the preStop hook back"):
        await must_be_edited(harness.tools, target)
    await must_be_edited(harness.tools, target.model_copy(update={"pod_volume": EmptyDir(name="data")}))


async def test_rollback_does_not_start_somebody_elses_rollout(
    harness: ActivityHarness, scratch: ScratchNamespace
) -> None:
    await harness.claim()
    activities = StatefulSetActivities(harness.tools)
    await scratch.until_pods(lambda pods: "kube-etcd-0" in pods)
    await harness.run(activities.join_existing_on_delete, harness.input(StepInput))
    await edit(harness, "/spec/template/spec/containers/0/image", "etcd:next")
    done = await harness.run(
        activities.restore_flag_and_strategy, harness.input(StepInput, Phase.ROLLING_BACK)
    )
    assert await state(harness) == (NEW, {"type": "OnDelete"})
    assert "a rollout would restart kube-etcd-0" in done.left[0]


async def test_wait_for_a_successor_that_is_never_created_times_out(
    harness: ActivityHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Under `OrderedReady` none is made while a lower ordinal is not Ready: a second member may have died."""
    monkeypatch.setattr(restart, "REPLACED_SECONDS", 0.5)
    await harness.claim()
    await edit(harness, "/spec/replicas", 2)
    input = harness.input(StepInput, Phase.ROLLING_BACK)
    done = await harness.run(restart.RestartActivities(harness.tools).replace_pod_with_wrong_flag, input)
    assert "the pod is not re-created yet" in done.note
    assert done.left == []
