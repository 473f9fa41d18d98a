"""A ConfigMap with the flag is edited in a copy, which lives as long as a pod may start with it."""

import pytest

from activities.engine.record import RecordActivities
from activities.replacement.stateful_set import StatefulSetActivities
from replace_etcd.kubernetes.cluster import CONFIG_MAP, POD, STATEFUL_SET, Patch
from replace_etcd.kubernetes.edits.stateful_set import flag_in_pod, flag_of
from replace_etcd.kubernetes.objects import Object
from replace_etcd.kubernetes.record import watchdog
from replace_etcd.kubernetes.record.fence import fenced
from replace_etcd.kubernetes.record.watchdog import watchdog_of_edit
from replace_etcd.models.errors import PreconditionFailed
from replace_etcd.models.flag import FlagPlace
from replace_etcd.models.phase import Phase
from replace_etcd.models.steps import EndInput, StepInput
from tests.support.activity_harness import ActivityHarness

pytestmark = pytest.mark.tier("ci")

STATE, ORIGINAL, COPY = "ETCD_INITIAL_CLUSTER_STATE", "etcd-options", "kube-etcd-replacement-options"
CONTAINER = "/spec/template/spec/containers/0"
FLAG = FlagPlace(
    pointer=f"{CONTAINER}/envFrom/0/configMapRef/name#{STATE}",
    original=ORIGINAL,
    existing=COPY,
)


@pytest.fixture
async def by_config_map(harness: ActivityHarness) -> ActivityHarness:
    """A StatefulSet that takes the flag from a ConfigMap managed by a tool."""
    namespace = harness.target.user_cluster
    metadata = {"name": ORIGINAL, "labels": {"app.kubernetes.io/managed-by": "Helm"}}
    data = {STATE: "new", "ETCD_NAME": "new"}
    await harness.cluster.create(CONFIG_MAP, {"metadata": metadata, "data": data}, namespace)
    edit: Patch = [
        {"op": "remove", "path": f"{CONTAINER}/args"},
        {"op": "add", "path": f"{CONTAINER}/envFrom", "value": [{"configMapRef": {"name": ORIGINAL}}]},
        {"op": "replace", "path": "/spec/updateStrategy", "value": {"type": "OnDelete"}},
    ]
    await harness.cluster.patch(STATEFUL_SET, "kube-etcd", namespace, edit)
    harness.target = harness.target.model_copy(update={"flag": FLAG, "update_strategy": {"type": "OnDelete"}})
    await harness.claim()
    return harness


async def config_map(harness: ActivityHarness, name: str) -> Object | None:
    return await harness.cluster.get(CONFIG_MAP, name, harness.target.user_cluster)


async def restarted_with(harness: ActivityHarness, text: str) -> Object:
    """Delete the pod; its successor has what the template names."""
    namespace = harness.target.user_cluster
    pod = await harness.cluster.wait_for(
        POD, "kube-etcd-0", namespace, lambda found: found is not None, seconds=30
    )
    assert pod is not None
    await harness.cluster.delete(POD, "kube-etcd-0", namespace, uid=pod["metadata"]["uid"], grace=0)
    found = await harness.cluster.wait_for(
        POD,
        "kube-etcd-0",
        namespace,
        lambda found: found is not None and flag_in_pod(found, harness.target) == text,
        seconds=30,
    )
    assert found is not None
    return found


async def test_the_template_names_a_copy_until_the_end(by_config_map: ActivityHarness) -> None:
    harness, activities = by_config_map, StatefulSetActivities(by_config_map.tools)
    before = await config_map(harness, ORIGINAL)
    for _ in range(2):
        await harness.run(activities.join_existing_on_delete, harness.input(StepInput))
        assert flag_of(await harness.stateful_set(), harness.target) == COPY
    copy = await config_map(harness, COPY)
    assert copy is not None
    assert copy["data"] == {STATE: "existing", "ETCD_NAME": "new"}
    assert "labels" not in copy["metadata"], "Helm would take it for its own"
    await restarted_with(harness, COPY)
    await harness.run(activities.restore_initial_cluster_state, harness.input(StepInput))
    await restarted_with(harness, ORIGINAL)
    await harness.run(RecordActivities(harness.tools).delete_replacement_record, harness.input(EndInput))
    assert await config_map(harness, COPY) is None
    assert await config_map(harness, ORIGINAL) == before


async def test_a_pod_that_is_not_restarted_keeps_the_copy_as_long_as_it_lives(
    by_config_map: ActivityHarness,
) -> None:
    harness, activities = by_config_map, StatefulSetActivities(by_config_map.tools)
    await harness.run(activities.join_existing_on_delete, harness.input(StepInput))
    await restarted_with(harness, COPY)
    await harness.run(activities.restore_flag_and_strategy, harness.input(StepInput, Phase.ROLLING_BACK))
    rolling_back = harness.input(EndInput, Phase.ROLLING_BACK)
    await harness.run(RecordActivities(harness.tools).delete_replacement_record, rolling_back)
    assert await config_map(harness, COPY) is not None
    await restarted_with(harness, ORIGINAL)
    namespace = harness.target.user_cluster
    await harness.cluster.wait_for(CONFIG_MAP, COPY, namespace, lambda found: found is None, seconds=30)


@pytest.mark.parametrize("flag", [True, False], ids=["edited", "restored"])
async def test_a_copy_that_somebody_deletes_while_a_member_is_missing_is_made_again(
    by_config_map: ActivityHarness, monkeypatch: pytest.MonkeyPatch, *, flag: bool
) -> None:
    """This also holds once the flag is restored: the new member uses the copy until its own restart."""
    harness = by_config_map
    monkeypatch.setattr(watchdog, "NEIGHBOURS_SECONDS", 0.1)
    await harness.run(StatefulSetActivities(harness.tools).join_existing_on_delete, harness.input(StepInput))

    async def deleted_and_back(input: StepInput) -> StepInput:
        async with (
            fenced(harness.tools, input) as attempt,
            watchdog_of_edit(harness.tools, attempt, harness.target, flag=flag),
        ):
            found = await config_map(harness, COPY)
            assert found is not None
            uid, namespace = found["metadata"]["uid"], harness.target.user_cluster
            await harness.cluster.delete(CONFIG_MAP, COPY, namespace, uid=uid)
            await harness.cluster.wait_for(
                CONFIG_MAP,
                COPY,
                namespace,
                lambda found: found is not None and found["metadata"]["uid"] != uid,
                seconds=30,
            )
        return input

    await harness.run(deleted_and_back, harness.input(StepInput, Phase.REMOVING))  # type: ignore[type-var]


async def test_an_object_with_the_name_of_the_copy_that_is_not_ours_is_left_alone(
    by_config_map: ActivityHarness,
) -> None:
    harness = by_config_map
    other = {"metadata": {"name": COPY}, "data": {"a": "b"}}
    await harness.cluster.create(CONFIG_MAP, other, harness.target.user_cluster)
    with pytest.raises(PreconditionFailed, match="is not a copy of etcd-options"):
        await harness.run(
            StatefulSetActivities(harness.tools).join_existing_on_delete, harness.input(StepInput)
        )
    assert flag_of(await harness.stateful_set(), harness.target) == ORIGINAL
    await harness.run(RecordActivities(harness.tools).delete_replacement_record, harness.input(EndInput))
    found = await config_map(harness, COPY)
    assert found is not None
    assert found["data"] == {"a": "b"}
