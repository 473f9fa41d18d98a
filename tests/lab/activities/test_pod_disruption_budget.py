"""The PodDisruptionBudget is backed up, deleted, replaced by a stricter one, and restored exactly."""

import pytest

from activities.replacement.pod_disruption_budget import PodDisruptionBudgetActivities
from replace_etcd.kubernetes.cluster import PDB
from replace_etcd.kubernetes.edits.patches import added
from replace_etcd.kubernetes.objects import Object
from replace_etcd.kubernetes.record.by_hand import instructions
from replace_etcd.kubernetes.record.node_holders import read_record
from replace_etcd.models.errors import PreconditionFailed
from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Backup
from replace_etcd.models.steps import BudgetInput, StepInput
from replace_etcd.models.variants import ON_DELETE
from tests.support.activity_harness import ActivityHarness
from tests.support.remedies.commands import paste
from tests.support.replacements.by_hand import kubectl_part

pytestmark = pytest.mark.tier("ci")

ORIGINAL = {
    "apiVersion": "policy/v1",
    "kind": "PodDisruptionBudget",
    "metadata": {"name": "kube-etcd-pdb", "labels": {"team": "a"}, "annotations": {"note": "kept"}},
    "spec": {
        "minAvailable": 2,
        "selector": {"matchLabels": {"app": "kube-etcd"}},
        "unhealthyPodEvictionPolicy": "AlwaysAllow",
    },
}


async def budget(harness: ActivityHarness) -> Object | None:
    return await harness.cluster.get(PDB, "kube-etcd-pdb", harness.target.user_cluster)


async def delete_budget(harness: ActivityHarness) -> None:
    await harness.cluster.delete(
        PDB, "kube-etcd-pdb", harness.target.user_cluster, uid=harness.target.pdb_uid
    )


async def with_budget(harness: ActivityHarness) -> tuple[PodDisruptionBudgetActivities, Backup]:
    """A harness whose PDB is part of the target and is backed up."""
    made = await harness.cluster.create(PDB, ORIGINAL, harness.target.user_cluster)
    harness.target = harness.target.model_copy(update={"pdb_uid": made["metadata"]["uid"]})
    await harness.claim()
    activities = PodDisruptionBudgetActivities(harness.tools)
    backed_up = await harness.run(activities.back_up_pod_disruption_budget, harness.input(StepInput))
    return activities, backed_up.backup


def as_it_was(found: Object | None) -> bool:
    assert found is not None
    metadata = found["metadata"]
    return bool(
        found["spec"] == ORIGINAL["spec"]
        and metadata["labels"] == {"team": "a"}
        and metadata["annotations"] == {"note": "kept"}
    )


async def test_deleted_pdb_is_restored_and_each_step_is_idempotent(
    harness: ActivityHarness,
) -> None:
    activities, backup = await with_budget(harness)
    await delete_budget(harness)
    for _ in range(2):
        await harness.run(activities.protect_survivors, harness.input(BudgetInput, backup=backup))
        strict = await budget(harness)
        assert strict is not None
        assert strict["spec"] == {"maxUnavailable": 0, "selector": ORIGINAL["spec"]["selector"]}  # type: ignore[index]
    for _ in range(2):
        done = await harness.run(
            activities.restore_pod_disruption_budget, harness.input(BudgetInput, backup=backup)
        )
        assert as_it_was(await budget(harness))
        assert done.left == []


async def test_a_budget_that_was_kept_is_the_same_object_afterwards(harness: ActivityHarness) -> None:
    activities, backup = await with_budget(harness)
    await harness.run(activities.protect_survivors, harness.input(BudgetInput, backup=backup))
    strict = await budget(harness)
    assert strict is not None
    assert strict["spec"]["maxUnavailable"] == 0
    await harness.run(activities.restore_pod_disruption_budget, harness.input(BudgetInput, backup=backup))
    found = await budget(harness)
    assert as_it_was(found)
    assert found is not None
    assert found["metadata"]["uid"] == harness.target.pdb_uid


async def test_pdb_is_restored_if_no_temporary_pdb_exists(harness: ActivityHarness) -> None:
    activities, backup = await with_budget(harness)
    await delete_budget(harness)
    await harness.run(activities.restore_pod_disruption_budget, harness.input(BudgetInput, backup=backup))
    assert as_it_was(await budget(harness))


async def test_somebody_elses_budget_is_left_and_reported(harness: ActivityHarness) -> None:
    activities, backup = await with_budget(harness)
    await delete_budget(harness)
    theirs = ORIGINAL | {"spec": {"maxUnavailable": 1, "selector": {"matchLabels": {"app": "kube-etcd"}}}}
    await harness.cluster.create(PDB, theirs, harness.target.user_cluster)
    await harness.run(activities.protect_survivors, harness.input(BudgetInput, backup=backup))
    done = await harness.run(
        activities.restore_pod_disruption_budget, harness.input(BudgetInput, backup=backup)
    )
    found = await budget(harness)
    assert found is not None
    assert found["spec"]["maxUnavailable"] == 1
    assert "keeps that change" in done.left[0]


async def test_temporary_pdb_is_deleted_if_there_was_no_original(harness: ActivityHarness) -> None:
    await harness.claim()
    activities = PodDisruptionBudgetActivities(harness.tools)
    backed_up = await harness.run(activities.back_up_pod_disruption_budget, harness.input(StepInput))
    assert backed_up.backup.manifest is None
    await harness.run(activities.protect_survivors, harness.input(BudgetInput, backup=backed_up.backup))
    assert await budget(harness) is not None
    input = harness.input(BudgetInput, backup=backed_up.backup)
    done = await harness.run(activities.restore_pod_disruption_budget, input)
    assert await budget(harness) is None
    assert "apply the budget's backup" in done.left[0], "a person may have it from step 2 of the runbook"
    await harness.cluster.create(PDB, ORIGINAL, harness.target.user_cluster)
    done = await harness.run(
        activities.restore_pod_disruption_budget, harness.input(BudgetInput, backup=backed_up.backup)
    )
    assert (await budget(harness) is not None, done.left) == (True, []), "the person has applied it"


async def test_owner_reference_to_a_deleted_owner_is_not_restored(harness: ActivityHarness) -> None:
    """A reference that points nowhere would have the garbage collector delete the budget at once."""
    activities, backup = await with_budget(harness)
    await delete_budget(harness)
    sts = await harness.stateful_set()
    living = {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "name": "kube-etcd",
        "uid": sts["metadata"]["uid"],
    }
    gone = living | {"name": "gone", "uid": "00000000-0000-0000-0000-000000000000"}
    assert backup.manifest is not None
    metadata = backup.manifest["metadata"] | {"ownerReferences": [living, gone]}
    owned = Backup(manifest=backup.manifest | {"metadata": metadata})
    await harness.run(activities.restore_pod_disruption_budget, harness.input(BudgetInput, backup=owned))
    found = await budget(harness)
    assert found is not None
    assert [owner["name"] for owner in found["metadata"]["ownerReferences"]] == ["kube-etcd"]


async def test_run_reset_to_before_the_backup_uses_the_recorded_backup(
    harness: ActivityHarness,
) -> None:
    activities, backup = await with_budget(harness)
    await delete_budget(harness)
    again = await harness.run(activities.back_up_pod_disruption_budget, harness.input(StepInput))
    assert again.backup == backup
    await harness.run(
        activities.restore_pod_disruption_budget, harness.input(BudgetInput, backup=again.backup)
    )
    assert as_it_was(await budget(harness))


async def test_recorded_backup_is_restored_if_the_step_input_has_none(
    harness: ActivityHarness,
) -> None:
    """A resumed run that is stopped before its backup step has no backup of its own if its plan had none."""
    activities, _ = await with_budget(harness)
    await delete_budget(harness)
    input = harness.input(BudgetInput, Phase.ROLLING_BACK, backup=Backup())
    await harness.run(activities.restore_pod_disruption_budget, input)
    assert as_it_was(await budget(harness))


async def test_a_budget_that_somebody_deletes_before_the_backup_stops_the_run(
    harness: ActivityHarness,
) -> None:
    made = await harness.cluster.create(PDB, ORIGINAL, harness.target.user_cluster)
    harness.target = harness.target.model_copy(update={"pdb_uid": made["metadata"]["uid"]})
    await harness.claim()
    await harness.cluster.delete(
        PDB, "kube-etcd-pdb", harness.target.user_cluster, uid=made["metadata"]["uid"]
    )
    with pytest.raises(PreconditionFailed, match="was deleted or re-created"):
        await harness.run(
            PodDisruptionBudgetActivities(harness.tools).back_up_pod_disruption_budget,
            harness.input(StepInput),
        )


async def restore_with_kubectl(harness, backup, kubeconfig, home):
    """Run the commands of the run's record, for a run that has changed only the budget."""
    found = await read_record(harness.tools, harness.target.user_cluster)
    flag = harness.target.flag.model_copy(update={"existing": harness.target.flag.original})
    target = harness.target.model_copy(update={"flag": flag, "update_strategy": ON_DELETE})
    text = instructions(found.model_copy(update={"backup": backup, "target": target}), harness.tools.settings)
    await paste([kubectl_part(text)], kubeconfig, home)


@pytest.mark.needs("kubectl")
@pytest.mark.parametrize("by_hand", [False, True], ids=["by the step", "by hand"])
@pytest.mark.parametrize("meanwhile", ["annotated", "relaxed", "created and relaxed", "deleted"])
async def test_only_our_change_is_restored(harness, control_plane, tmp_path, by_hand, meanwhile):
    namespace, activities = harness.target.user_cluster, PodDisruptionBudgetActivities(harness.tools)
    if meanwhile == "created and relaxed":
        await harness.claim()
        backup, annotations = Backup(), {}
    else:
        backup, annotations = (await with_budget(harness))[1], {"note": "kept"}
    await harness.run(activities.protect_survivors, harness.input(BudgetInput, backup=backup))
    if meanwhile == "deleted":
        await harness.cluster.delete(PDB, "kube-etcd-pdb", namespace, uid=(await budget(harness)).uid)
    else:
        annotations["ticket"] = "7"
        relaxed = [added("/spec/maxUnavailable", 1)] if "relaxed" in meanwhile else []
        await harness.cluster.patch(
            PDB, "kube-etcd-pdb", namespace, [added("/metadata/annotations/ticket", "7"), *relaxed]
        )
    spec = (await budget(harness)).spec if "relaxed" in meanwhile else ORIGINAL["spec"]
    for _ in range(2):
        if by_hand:
            await restore_with_kubectl(harness, backup, control_plane.kubeconfig, tmp_path)
        else:
            await harness.run(
                activities.restore_pod_disruption_budget, harness.input(BudgetInput, backup=backup)
            )
        found = await budget(harness)
        assert (found.annotations, found.spec) == (annotations, spec)
