"""Eviction under a PodDisruptionBudget, in all its answers."""

from typing import Any

import pytest

from lab.kube_client import KubeClient
from tests.support.lab.kubelet import Kubelet
from tests.support.lab.scratch_namespace import ScratchNamespace, is_going, is_ready, uid_of

Json = dict[str, Any]
TWO_OF_THREE = [
    {"minAvailable": 2},
    {"maxUnavailable": 1},
    {"minAvailable": "66%"},
    {"maxUnavailable": "33%"},
]


async def three_members(scratch: ScratchNamespace, kubelet: Kubelet, **budget: Any) -> None:
    """Three Ready pods of one StatefulSet, and their budget's status up to date."""
    await scratch.stateful_set(podManagementPolicy="Parallel")
    await scratch.until_pods(lambda pods: sum(map(is_ready, pods.values())) == 3)
    if budget:
        await scratch.budget(**budget)
        await scratch.until(
            lambda pdb: pdb["status"].get("currentHealthy") == 3, "poddisruptionbudgets", "pdb"
        )


async def fail(scratch: ScratchNamespace, kubelet: Kubelet, pod: str, healthy: int = 2) -> None:
    await kubelet.fail(pod)
    await scratch.until(lambda pdb: pdb["status"]["currentHealthy"] == healthy, "poddisruptionbudgets", "pdb")


@pytest.mark.parametrize("budget", TWO_OF_THREE)
async def test_pdb_status_counts_the_pods(scratch: ScratchNamespace, kubelet: Kubelet, budget: Json) -> None:
    await three_members(scratch, kubelet, **budget)
    status = (await scratch.get("poddisruptionbudgets", "pdb"))["status"]
    counts = {key: status[key] for key in ("currentHealthy", "desiredHealthy", "expectedPods")}
    assert counts == {"currentHealthy": 3, "desiredHealthy": 2, "expectedPods": 3}
    assert status["disruptionsAllowed"] == 1
    assert status["observedGeneration"] == 1
    condition = status["conditions"][0]
    assert (condition["type"], condition["status"], condition["reason"]) == (
        "DisruptionAllowed",
        "True",
        "SufficientPods",
    )


@pytest.mark.parametrize("budget", TWO_OF_THREE)
async def test_a_healthy_pod_is_refused_while_another_has_failed(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet, budget: Json
) -> None:
    await three_members(scratch, kubelet, **budget)
    await fail(scratch, kubelet, "etcd-1")
    error = await scratch.refused(429, client.evict("etcd-0", scratch.namespace))
    assert error.reason == "TooManyRequests"
    cause = error.status["details"]["causes"][0]
    assert cause["reason"] == "DisruptionBudget"
    assert cause["message"] == "The disruption budget pdb needs 2 healthy pods and has 2 currently"
    assert "retryAfterSeconds" not in error.status["details"]
    assert not is_going(await scratch.get("pods", "etcd-0"))


@pytest.mark.parametrize("budget", TWO_OF_THREE)
async def test_the_failed_pod_is_admitted_though_no_disruption_is_allowed(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet, budget: Json
) -> None:
    """The runbook deletes the budget for this; on a current cluster there is no need to."""
    await three_members(scratch, kubelet, **budget)
    kubelet.hung.add("etcd-1")
    await fail(scratch, kubelet, "etcd-1")
    status = (await scratch.get("poddisruptionbudgets", "pdb"))["status"]
    assert status["disruptionsAllowed"] == 0
    answer = await client.evict("etcd-1", scratch.namespace)
    assert answer["status"] == "Success"
    pod = await scratch.get("pods", "etcd-1")
    assert is_going(pod)
    reasons = {found["type"]: found.get("reason") for found in pod["status"]["conditions"]}
    assert reasons["DisruptionTarget"] == "EvictionByEvictionAPI"


async def test_a_failed_pod_is_refused_where_the_budget_asks_for_all(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet
) -> None:
    await three_members(scratch, kubelet, minAvailable=3)
    await fail(scratch, kubelet, "etcd-1")
    error = await scratch.refused(429, client.evict("etcd-1", scratch.namespace))
    assert error.status["details"]["causes"][0]["message"].endswith(
        "needs 3 healthy pods and has 2 currently"
    )


async def test_always_allow_admits_every_failed_pod(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet
) -> None:
    await three_members(scratch, kubelet, minAvailable=3, unhealthyPodEvictionPolicy="AlwaysAllow")
    await fail(scratch, kubelet, "etcd-1")
    await client.evict("etcd-1", scratch.namespace)


async def test_max_unavailable_zero_blocks_healthy_and_failed_pods(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet
) -> None:
    await three_members(scratch, kubelet, maxUnavailable=0)
    await scratch.refused(429, client.evict("etcd-0", scratch.namespace))
    await fail(scratch, kubelet, "etcd-1")
    await scratch.refused(429, client.evict("etcd-1", scratch.namespace))


async def test_dry_run_gives_the_real_answer_and_changes_nothing(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet
) -> None:
    await three_members(scratch, kubelet, minAvailable=2)
    await client.evict("etcd-0", scratch.namespace, dryRun="All")
    await fail(scratch, kubelet, "etcd-1")
    before = await scratch.pods()
    await client.evict("etcd-1", scratch.namespace, {"dryRun": ["All"]}, dryRun="All")
    await scratch.refused(429, client.evict("etcd-0", scratch.namespace, dryRun="All"))
    assert await scratch.pods() == before


async def test_a_second_healthy_pod_is_refused_right_after_the_first(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet
) -> None:
    await three_members(scratch, kubelet, minAvailable=2)
    kubelet.hung.add("etcd-0")
    await client.evict("etcd-0", scratch.namespace)
    await scratch.refused(429, client.evict("etcd-1", scratch.namespace))


async def test_two_budgets_over_one_pod_make_every_eviction_fail(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet
) -> None:
    await three_members(scratch, kubelet, minAvailable=2)
    await scratch.budget("second", minAvailable=1)
    error = await scratch.refused(500, client.evict("etcd-0", scratch.namespace))
    assert error.message == (
        "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support."
    )


async def test_a_pending_pod_is_not_guarded(scratch: ScratchNamespace, client: KubeClient) -> None:
    await scratch.pod("etcd-0", labels={"app": "etcd"}, nodeName="somewhere")
    await scratch.budget(minAvailable=1)
    await client.evict("etcd-0", scratch.namespace)


async def test_every_pod_can_be_evicted_without_a_pdb(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet
) -> None:
    await three_members(scratch, kubelet)
    await client.evict("etcd-0", scratch.namespace)


async def test_evicting_a_terminating_pod_succeeds(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet
) -> None:
    await three_members(scratch, kubelet, minAvailable=2)
    kubelet.hung.add("etcd-0")
    await client.evict("etcd-0", scratch.namespace)
    assert (await client.evict("etcd-0", scratch.namespace))["status"] == "Success"


async def test_eviction_can_carry_a_uid_precondition(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet
) -> None:
    await three_members(scratch, kubelet)
    mine = {"preconditions": {"uid": uid_of(await scratch.get("pods", "etcd-1"))}}
    await client.evict("etcd-1", scratch.namespace, mine)


async def test_an_eviction_of_another_uid_is_a_conflict_and_uses_the_budget_up(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet
) -> None:
    """The PDB is checked first: for two minutes it counts the pod as evicted, and refuses every other eviction."""
    await three_members(scratch, kubelet, minAvailable=2)
    other = {"preconditions": {"uid": "11111111-2222-3333-4444-555555555555"}}
    error = await scratch.refused(409, client.evict("etcd-0", scratch.namespace, other))
    assert error.reason == "Conflict"
    pdb = await scratch.until(lambda pdb: pdb["status"]["currentHealthy"] == 2, "poddisruptionbudgets", "pdb")
    assert list(pdb["status"]["disruptedPods"]) == ["etcd-0"]
    await scratch.refused(429, client.evict("etcd-1", scratch.namespace))


async def test_an_eviction_can_carry_a_grace_period(scratch: ScratchNamespace, client: KubeClient) -> None:
    await scratch.pod(nodeName="somewhere")
    await client.evict("p", scratch.namespace, {"gracePeriodSeconds": 5})
    assert (await scratch.get("pods", "p"))["metadata"]["deletionGracePeriodSeconds"] == 5


async def test_evicting_a_missing_pod_is_not_found(scratch: ScratchNamespace, client: KubeClient) -> None:
    error = await scratch.refused(404, client.evict("none", scratch.namespace))
    assert error.reason == "NotFound"


async def test_an_eviction_names_the_pod_of_its_path(scratch: ScratchNamespace, client: KubeClient) -> None:
    await scratch.pod(nodeName="somewhere")
    body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "q"}}
    await scratch.refused(400, client.create("pods", body, scratch.namespace, "p", "eviction"))


async def test_pdb_with_integer_min_available_protects_unmanaged_pods(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet
) -> None:
    await scratch.pod("a", labels={"app": "etcd"}, nodeName="somewhere")
    await scratch.budget(minAvailable=1)
    pdb = await scratch.until(lambda pdb: pdb["status"]["currentHealthy"] == 1, "poddisruptionbudgets", "pdb")
    assert pdb["status"]["disruptionsAllowed"] == 0
    await scratch.refused(429, client.evict("a", scratch.namespace))


async def test_terminating_pod_does_not_count_as_healthy(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet
) -> None:
    await three_members(scratch, kubelet, minAvailable=2)
    kubelet.hung.add("etcd-2")
    await client.delete("pods", "etcd-2", scratch.namespace)
    await scratch.until(lambda pdb: pdb["status"]["currentHealthy"] == 2, "poddisruptionbudgets", "pdb")
    await scratch.refused(429, client.evict("etcd-0", scratch.namespace))
