"""A ConfigMap with the flag is edited in a copy, which lives as long as a pod may start with it."""

import asyncio
import os

import pytest

from activities.replacement_record import RecordActivities
from activities.stateful_set import StatefulSetActivities
from lab.binaries import control_plane_folder
from lab.control_plane import ControlPlane
from replace_etcd.cluster import CONFIG_MAP, POD, STATEFUL_SET, Object, Patch
from replace_etcd.errors import PreconditionFailed
from replace_etcd.kubernetes.edits.flag_copy import copy_of
from replace_etcd.kubernetes.edits.stateful_set import flag_in_pod, flag_of
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import FlagPlace
from replace_etcd.models.steps import StepInput
from replace_etcd.record import template_guard
from replace_etcd.record.by_hand.completion import Completion
from replace_etcd.record.by_hand.names import names
from replace_etcd.record.fence import fenced
from replace_etcd.record.template_guard import guarded_edit
from tests.support.activity_bench import SETTINGS, Bench
from tests.support.records import record

STATE, ORIGINAL, COPY = "ETCD_INITIAL_CLUSTER_STATE", "etcd-options", "kube-etcd-replacement-options"
CONTAINER = "/spec/template/spec/containers/0"
FLAG = FlagPlace(
    pointer=f"{CONTAINER}/envFrom/0/configMapRef/name#{STATE}",
    original=ORIGINAL,
    existing=COPY,
)


@pytest.fixture
async def by_config_map(bench: Bench) -> Bench:
    """A StatefulSet that takes the flag from a ConfigMap of which a tool takes care."""
    namespace = bench.target.user_cluster
    metadata = {"name": ORIGINAL, "labels": {"app.kubernetes.io/managed-by": "Helm"}}
    data = {STATE: "new", "ETCD_NAME": "new"}
    await bench.cluster.create(CONFIG_MAP, {"metadata": metadata, "data": data}, namespace)
    edit: Patch = [
        {"op": "remove", "path": f"{CONTAINER}/args"},
        {"op": "add", "path": f"{CONTAINER}/envFrom", "value": [{"configMapRef": {"name": ORIGINAL}}]},
        {"op": "replace", "path": "/spec/updateStrategy", "value": {"type": "OnDelete"}},
    ]
    await bench.cluster.patch(STATEFUL_SET, "kube-etcd", namespace, edit)
    bench.target = bench.target.model_copy(update={"flag": FLAG, "update_strategy": {"type": "OnDelete"}})
    await bench.claim()
    return bench


async def config_map(bench: Bench, name: str) -> Object | None:
    return await bench.cluster.get(CONFIG_MAP, name, bench.target.user_cluster)


async def restarted_with(bench: Bench, text: str) -> Object:
    """Delete the pod; its successor has what the template names."""
    namespace = bench.target.user_cluster
    pod = await bench.cluster.wait_for(
        POD, "kube-etcd-0", namespace, lambda found: found is not None, seconds=30
    )
    assert pod is not None
    await bench.cluster.delete(POD, "kube-etcd-0", namespace, uid=pod["metadata"]["uid"], grace=0)
    found = await bench.cluster.wait_for(
        POD,
        "kube-etcd-0",
        namespace,
        lambda found: found is not None and flag_in_pod(found, bench.target) == text,
        seconds=30,
    )
    assert found is not None
    return found


async def test_the_template_names_a_copy_until_the_end(by_config_map: Bench) -> None:
    bench, activities = by_config_map, StatefulSetActivities(by_config_map.tools)
    before = await config_map(bench, ORIGINAL)
    for _ in range(2):
        await bench.run(activities.join_existing_on_delete, bench.input(StepInput))
        assert flag_of(await bench.stateful_set(), bench.target) == COPY
    copy = await config_map(bench, COPY)
    assert copy is not None
    assert copy["data"] == {STATE: "existing", "ETCD_NAME": "new"}
    assert "labels" not in copy["metadata"], "Helm would take it for its own"
    await restarted_with(bench, COPY)
    await bench.run(activities.restore_initial_cluster_state, bench.input(StepInput))
    await restarted_with(bench, ORIGINAL)
    await bench.run(RecordActivities(bench.tools).delete_replacement_record, bench.input(StepInput))
    assert await config_map(bench, COPY) is None
    assert await config_map(bench, ORIGINAL) == before


async def test_a_pod_that_is_not_restarted_keeps_the_copy_as_long_as_it_lives(by_config_map: Bench) -> None:
    bench, activities = by_config_map, StatefulSetActivities(by_config_map.tools)
    await bench.run(activities.join_existing_on_delete, bench.input(StepInput))
    await restarted_with(bench, COPY)
    await bench.run(activities.restore_flag_and_strategy, bench.input(StepInput, Phase.ROLLING_BACK))
    rolling_back = bench.input(StepInput, Phase.ROLLING_BACK)
    await bench.run(RecordActivities(bench.tools).delete_replacement_record, rolling_back)
    assert await config_map(bench, COPY) is not None
    await restarted_with(bench, ORIGINAL)
    namespace = bench.target.user_cluster
    await bench.cluster.wait_for(CONFIG_MAP, COPY, namespace, lambda found: found is None, seconds=30)


@pytest.mark.parametrize("flag", [True, False], ids=["edited", "restored"])
async def test_a_copy_that_somebody_deletes_while_a_member_is_missing_is_made_again(
    by_config_map: Bench, monkeypatch: pytest.MonkeyPatch, *, flag: bool
) -> None:
    """Also once the flag is restored: the new member starts with the copy until its own restart."""
    bench = by_config_map
    monkeypatch.setattr(template_guard, "NEIGHBOURS_SECONDS", 0.1)
    await bench.run(StatefulSetActivities(bench.tools).join_existing_on_delete, bench.input(StepInput))

    async def deleted_and_back(input: StepInput) -> StepInput:
        async with (
            fenced(bench.tools, input) as attempt,
            guarded_edit(bench.tools, attempt, bench.target, flag=flag),
        ):
            found = await config_map(bench, COPY)
            assert found is not None
            uid, namespace = found["metadata"]["uid"], bench.target.user_cluster
            await bench.cluster.delete(CONFIG_MAP, COPY, namespace, uid=uid)
            await bench.cluster.wait_for(
                CONFIG_MAP,
                COPY,
                namespace,
                lambda found: found is not None and found["metadata"]["uid"] != uid,
                seconds=30,
            )
        return input

    await bench.run(deleted_and_back, bench.input(StepInput, Phase.REMOVING))  # type: ignore[type-var]


async def test_an_object_with_the_name_of_the_copy_that_is_not_ours_is_left_alone(
    by_config_map: Bench,
) -> None:
    bench = by_config_map
    other = {"metadata": {"name": COPY}, "data": {"a": "b"}}
    await bench.cluster.create(CONFIG_MAP, other, bench.target.user_cluster)
    with pytest.raises(PreconditionFailed, match="is no copy of etcd-options"):
        await bench.run(StatefulSetActivities(bench.tools).join_existing_on_delete, bench.input(StepInput))
    assert flag_of(await bench.stateful_set(), bench.target) == ORIGINAL
    await bench.run(RecordActivities(bench.tools).delete_replacement_record, bench.input(StepInput))
    found = await config_map(bench, COPY)
    assert found is not None
    assert found["data"] == {"a": "b"}


@pytest.mark.needs("kubectl")
@pytest.mark.parametrize("key", [STATE, "etcd.yaml"])
async def test_a_person_makes_the_same_copy(
    by_config_map: Bench, control_plane: ControlPlane, key: str
) -> None:
    """By the commands of the record, if somebody has deleted it; they also tell with which one a pod has started."""
    bench, namespace = by_config_map, by_config_map.target.user_cluster
    file = 'name: \'a\'\n# "quoted" & <odd> 100%\ninitial-cluster-state: "new"\n'
    more: Patch = [{"op": "add", "path": "/data/etcd.yaml", "value": file}]
    original = await bench.cluster.patch(CONFIG_MAP, ORIGINAL, namespace, more)
    flag = FLAG.model_copy(update={"pointer": f"{FLAG.path}#{key}"})
    bench.target = bench.target.model_copy(update={"flag": flag})
    steps = Completion(record(target=bench.target), bench.target, SETTINGS)
    await restarted_with(bench, ORIGINAL)
    script = [
        *names(steps.record, bench.target, SETTINGS).commands,
        *steps.make_copy(),
        "flag_in kube-etcd-0",
    ]
    process = await asyncio.create_subprocess_exec(
        *("sh", "-ec", "\n".join(script)),
        stdout=asyncio.subprocess.PIPE,
        env={
            "PATH": f"{control_plane_folder()}:{os.environ['PATH']}",
            "KUBECONFIG": str(control_plane.kubeconfig),
            "HOME": str(control_plane.kubeconfig.parent),  # kubectl keeps a cache there
        },
    )
    output, _ = await asyncio.wait_for(process.communicate(), 60)
    made = await config_map(bench, COPY)
    assert made is not None
    wanted = copy_of(original, bench.target)
    assert made["data"] == wanted["data"]
    assert made["data"][key] != original["data"][key]
    assert made["metadata"]["ownerReferences"] == wanted["metadata"]["ownerReferences"]
    assert output.decode().splitlines()[-1] == ORIGINAL
