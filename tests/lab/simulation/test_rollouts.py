"""What an edit of the template does to the pods: the table of the runbook's outcomes, at the level of pods.

One member has failed (its pod is not Ready and does not become so). The fake kubelet keeps every other pod Ready, so
that only what the StatefulSet controller does by itself is seen here; what it does to etcd is tried in the lab.
"""

from typing import Any

import pytest

from lab.kube_client import KubeClient
from tests.support.lab.kubelet import Kubelet
from tests.support.lab.scratch_namespace import (
    ScratchNamespace,
    flag_of,
    is_going,
    is_ready,
    revision_of,
    uid_of,
)

Json = dict[str, Any]

POLICIES = ["OrderedReady", "Parallel"]
ORDINALS = [0, 1, 2]
WRITTEN_OUT = {"type": "RollingUpdate"}
LEFT_OUT = {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}
STRATEGIES = [pytest.param(WRITTEN_OUT, id="no-rollingUpdate"), pytest.param(LEFT_OUT, id="partition-0")]


async def set_with_failure(
    scratch: ScratchNamespace, kubelet: Kubelet, failed: int, **spec: Any
) -> dict[str, Json]:
    """Three Ready pods, of which one then fails for good."""
    before = await scratch.running_set(**spec)
    await kubelet.fail(f"etcd-{failed}")
    await scratch.until(lambda sts: sts["status"].get("readyReplicas") == 2, "statefulsets", "etcd")
    return before


async def evict_and_count(scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet, name: str) -> None:
    """Evict a pod, and let it go only when the controller's status no longer counts it.

    A pod that goes at once is re-created by a controller that may still read `currentReplicas: 3` in its cache.
    """
    kubelet.hung.add(name)
    await client.evict(name, scratch.namespace)
    await scratch.until(lambda sts: sts["status"]["currentReplicas"] == 2, "statefulsets", "etcd")
    await kubelet.let_go(name)


def restarted(before: dict[str, Json], after: dict[str, Json]) -> set[str]:
    """Return the pods that were deleted or recreated."""
    return {name for name, pod in before.items() if name not in after or uid_of(after[name]) != uid_of(pod)}


async def test_a_rollout_goes_from_the_highest_ordinal_down_and_waits_for_ready(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet
) -> None:
    before = await scratch.running_set()
    kubelet.unready.add("etcd-2")
    await scratch.set_flag("existing")
    await scratch.until_replaced("etcd-2", before)
    assert restarted(before, await scratch.settled()) == {"etcd-2"}
    await kubelet.heal("etcd-2")
    await scratch.until_pods(
        lambda pods: (
            len(pods) == 3 and all(is_ready(pod) and flag_of(pod) == "existing" for pod in pods.values())
        )
    )
    sts = await scratch.until(
        lambda sts: sts["status"]["currentRevision"] == sts["status"]["updateRevision"],
        "statefulsets",
        "etcd",
    )
    assert sts["status"]["currentReplicas"] == 3


async def test_a_rollout_consults_no_budget(scratch: ScratchNamespace, kubelet: Kubelet) -> None:
    before = await scratch.running_set()
    await scratch.budget(minAvailable=3)
    await scratch.until(lambda pdb: pdb["status"]["currentHealthy"] == 3, "poddisruptionbudgets", "pdb")
    await scratch.set_flag("existing")
    await scratch.until_replaced("etcd-0", before)


async def test_pods_below_the_partition_stay_and_come_back_as_they_were(
    scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet
) -> None:
    strategy = {"type": "RollingUpdate", "rollingUpdate": {"partition": 2}}
    before = await scratch.running_set(updateStrategy=strategy)
    await scratch.set_flag("existing")
    await scratch.until_replaced("etcd-2", before)
    await client.delete("pods", "etcd-0", scratch.namespace)
    again = await scratch.until_replaced("etcd-0", before)
    assert flag_of(again) == "new"
    assert restarted(before, await scratch.settled()) == {"etcd-0", "etcd-2"}


class TestTheRunbookAsWritten:
    """Flag, evict, flag back, with the update strategy left as it is."""

    @pytest.mark.parametrize("strategy", STRATEGIES)
    @pytest.mark.parametrize("failed", [0, 1])
    async def test_under_ordered_ready_the_failed_pod_holds_the_rollout_up(
        self, scratch: ScratchNamespace, kubelet: Kubelet, failed: int, strategy: Json
    ) -> None:
        before = await set_with_failure(scratch, kubelet, failed, updateStrategy=strategy)
        await scratch.set_flag("existing")
        assert restarted(before, await scratch.settled()) == set()
        await scratch.set_flag("new")
        assert restarted(before, await scratch.settled()) == set()

    @pytest.mark.parametrize("strategy", STRATEGIES)
    @pytest.mark.parametrize(
        ("failed", "healthy_restarts"),
        [(0, {"etcd-1", "etcd-2"}), (1, {"etcd-2"}), (2, set[str]())],
    )
    async def test_under_parallel_the_healthy_pods_above_restart_twice(
        self,
        scratch: ScratchNamespace,
        kubelet: Kubelet,
        failed: int,
        healthy_restarts: set[str],
        strategy: Json,
    ) -> None:
        name = f"etcd-{failed}"
        kinds = {"podManagementPolicy": "Parallel", "updateStrategy": strategy}
        before = await set_with_failure(scratch, kubelet, failed, **kinds)
        for flag in ("existing", "new"):
            await scratch.set_flag(flag)
            await scratch.until_replaced_with(flag, name, before)
            after = await scratch.settled()
            assert restarted(before, after) == healthy_restarts | {name}
            before = after

    @pytest.mark.parametrize(
        ("failed", "comes_back_with"),
        [(0, "new"), (1, "new"), (2, "existing")],
    )
    async def test_without_rolling_update_a_pod_comes_back_with_the_old_flag_below_current_replicas(
        self,
        scratch: ScratchNamespace,
        client: KubeClient,
        kubelet: Kubelet,
        failed: int,
        comes_back_with: str,
    ) -> None:
        before = await set_with_failure(scratch, kubelet, failed, updateStrategy=WRITTEN_OUT)
        await scratch.set_flag("existing")
        await scratch.settled()
        await evict_and_count(scratch, client, kubelet, f"etcd-{failed}")
        again = await scratch.until_replaced(f"etcd-{failed}", before)
        assert flag_of(again) == comes_back_with
        assert restarted(before, await scratch.settled()) == {f"etcd-{failed}"}

    @pytest.mark.parametrize("failed", ORDINALS)
    async def test_with_partition_zero_it_comes_back_with_the_new_flag(
        self, scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet, failed: int
    ) -> None:
        before = await set_with_failure(scratch, kubelet, failed, updateStrategy=LEFT_OUT)
        await scratch.set_flag("existing")
        await scratch.settled()
        await client.evict(f"etcd-{failed}", scratch.namespace)
        again = await scratch.until_replaced(f"etcd-{failed}", before)
        assert flag_of(again) == "existing"
        assert restarted(before, await scratch.settled()) == {f"etcd-{failed}"}

    @pytest.mark.parametrize("failed", [0, 1])
    async def test_briefly_ready_pod_causes_the_permanent_loss_of_a_healthy_pod(
        self, scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet, failed: int
    ) -> None:
        """How the runbook loses the quorum: the pod with the old flag is Ready until it finds itself removed."""
        name = f"etcd-{failed}"
        before = await set_with_failure(scratch, kubelet, failed, updateStrategy=WRITTEN_OUT)
        await scratch.set_flag("existing")
        await scratch.settled()
        kubelet.hung.add("etcd-2")
        kubelet.unready.discard(name)
        await client.evict(name, scratch.namespace)
        await scratch.until_replaced(name, before)
        await scratch.until(is_going, "pods", "etcd-2")
        await kubelet.fail(name)
        await client.delete("pods", "etcd-2", scratch.namespace, {"gracePeriodSeconds": 0})
        await scratch.until_gone("pods", "etcd-2", uid_of(before["etcd-2"]))
        assert "etcd-2" not in await scratch.settled()
        await scratch.set_flag("new")
        assert "etcd-2" not in await scratch.settled()

    @pytest.mark.parametrize("failed", [0, 1])
    async def test_with_partition_zero_and_a_member_that_joins_the_highest_pod_restarts_once(
        self, scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet, failed: int
    ) -> None:
        name = f"etcd-{failed}"
        before = await set_with_failure(scratch, kubelet, failed, updateStrategy=LEFT_OUT)
        await scratch.set_flag("existing")
        await scratch.settled()
        kubelet.hung.add("etcd-2")
        kubelet.unready.discard(name)
        await client.evict(name, scratch.namespace)
        await scratch.until(is_going, "pods", "etcd-2")
        await scratch.set_flag("new")
        await scratch.settled()
        await client.delete("pods", "etcd-2", scratch.namespace, {"gracePeriodSeconds": 0})
        back = await scratch.until_replaced("etcd-2", before)
        assert flag_of(back) == "new"


class TestTheSafeWay:
    """Flag and OnDelete in one patch; only pods that somebody deletes come back changed."""

    @pytest.mark.parametrize("strategy", STRATEGIES)
    @pytest.mark.parametrize("policy", POLICIES)
    @pytest.mark.parametrize("failed", ORDINALS)
    async def test_only_the_replaced_pod_restarts(
        self, scratch: ScratchNamespace, kubelet: Kubelet, failed: int, policy: str, strategy: Json
    ) -> None:
        name = f"etcd-{failed}"
        kinds = {"podManagementPolicy": policy, "updateStrategy": strategy}
        before = await set_with_failure(scratch, kubelet, failed, **kinds)
        await scratch.set_flag("existing", strategy={"type": "OnDelete"})
        assert restarted(before, await scratch.settled()) == set()
        await scratch.client.evict(name, scratch.namespace)
        again = await scratch.until_replaced(name, before)
        assert flag_of(again) == "existing"
        await kubelet.heal(name)
        joined = await scratch.settled()
        assert restarted(before, joined) == {name}
        await scratch.set_flag("new", strategy=strategy)
        last = await scratch.until_replaced(name, joined)
        assert flag_of(last) == "new"
        assert restarted(before, await scratch.settled()) == {name}
        await self.is_whole(scratch, strategy)

    @pytest.mark.parametrize("strategy", STRATEGIES)
    @pytest.mark.parametrize("policy", POLICIES)
    async def test_where_no_pod_differs_the_strategy_comes_back_without_a_restart(
        self, scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet, policy: str, strategy: Json
    ) -> None:
        """The required order: restore the flag under OnDelete, restart the pod, then restore the strategy."""
        kinds = {"podManagementPolicy": policy, "updateStrategy": strategy}
        before = await set_with_failure(scratch, kubelet, 1, **kinds)
        await scratch.set_flag("existing", strategy={"type": "OnDelete"})
        await scratch.settled()
        await client.evict("etcd-1", scratch.namespace)
        await scratch.until_replaced("etcd-1", before)
        await kubelet.heal("etcd-1")
        await scratch.set_flag("new", strategy={"type": "OnDelete"})
        joined = await scratch.settled()
        assert flag_of(joined["etcd-1"]) == "existing"
        await client.delete("pods", "etcd-1", scratch.namespace)
        assert flag_of(await scratch.until_replaced("etcd-1", joined)) == "new"
        steady = await scratch.settled()
        await scratch.set_flag("new", strategy=strategy)
        assert restarted(steady, await scratch.settled()) == set()
        await self.is_whole(scratch, strategy)

    @pytest.mark.parametrize("policy", POLICIES)
    async def test_after_a_rollback_the_controller_replaces_a_broken_pod_only_under_parallel(
        self, scratch: ScratchNamespace, client: KubeClient, kubelet: Kubelet, policy: str
    ) -> None:
        before = await set_with_failure(scratch, kubelet, 1, podManagementPolicy=policy)
        await scratch.set_flag("existing", strategy={"type": "OnDelete"})
        await scratch.settled()
        await client.evict("etcd-1", scratch.namespace)
        wrong = await scratch.until_replaced("etcd-1", before)
        await scratch.set_flag("new", strategy=LEFT_OUT)
        if policy == "OrderedReady":
            stuck = (await scratch.settled())["etcd-1"]
            assert (uid_of(stuck), flag_of(stuck)) == (uid_of(wrong), "existing")
            await client.delete(
                "pods", "etcd-1", scratch.namespace, {"preconditions": {"uid": uid_of(wrong)}}
            )
        right = await scratch.until_replaced("etcd-1", {"etcd-1": wrong})
        assert flag_of(right) == "new"
        assert restarted(before, await scratch.settled()) == {"etcd-1"}

    async def is_whole(self, scratch: ScratchNamespace, strategy: Json) -> None:
        sts = await scratch.until(
            lambda sts: sts["status"]["currentRevision"] == sts["status"]["updateRevision"],
            "statefulsets",
            "etcd",
        )
        assert sts["spec"]["updateStrategy"] == strategy
        revisions = {revision_of(pod) for pod in (await scratch.pods()).values()}
        assert revisions == {sts["status"]["updateRevision"]}
