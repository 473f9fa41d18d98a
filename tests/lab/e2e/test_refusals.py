"""Every refusal that a lab can produce appears, and disappears once its cause is fixed."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from lab.fixture.names import NODES, OTHER_NAMESPACE, OWNER_NAMESPACE
from lab.fixture.neighbours import OWNER_RESOURCE
from lab.options import LabOptions
from replace_etcd.models.errors import PreconditionFailed
from replace_etcd.models.plan import Verdict
from replace_etcd.replacement.preflight.recheck import Moment, recheck_before_change
from tests.support.activity_harness import ActivityHarness, activities_in_lab
from tests.support.kubernetes.other_objects import named, other_etcd, pod_on, refused, said_of, there_is
from tests.support.product import NAMESPACE

WARN, OK = Verdict.WARN, Verdict.OK
READY = {"type": "Ready", "status": "True"}
EXPECTED = {
    *(
        "admin cluster",
        "permissions",
        "user cluster",
        "no upgrade",
        "who replaces members",
        "fleet-wide stop",
        "no other replacement",
    ),
    *("StatefulSet", "flag --initial-cluster-state", "no other manager", "PodDisruptionBudget", "no rollout"),
    *("etcd options", "--force-new-cluster", "membership", "names of new pods", "probes of new pods"),
    *("access to etcd", "--initial-cluster"),
    *("certificates", "defragmentation", "member list", "exactly one failed member", "member and pod"),
    *(
        "the failed member is silent",
        "no learner",
        "leader",
        "one cluster",
        "quorum",
        "raft indexes",
        "no alarm",
    ),
    *("version", "authentication", "hashkv", "snapshot", "volume", "no other pod on the volume"),
    "old history",
    "procedure",
    *(
        "certificates Secret",
        "no cordon",
        "node",
        "utility Pod",
        "admission of the utility Pod",
        "start elsewhere",
        "eviction under the budget",
    ),
    *("other user clusters", "drain", "cause of the failure", "member add", "files that are not etcd's"),
    *("end of the old pod", "creation of the new pod", "admission of the new pod", "volume of the new pod"),
    *("scheduling of the new pod", "Secrets and ConfigMaps of the new pod", "start of the new pod"),
}


@asynccontextmanager
async def owner_says(harness: ActivityHarness, status: Any, *, v2: bool = False) -> AsyncIterator[None]:
    """The user cluster in another state, until the block ends."""

    async def say(status: Any, *, v2: bool) -> None:
        patch = harness.kube.patch
        await patch(OWNER_RESOURCE, NAMESPACE, {"spec": {"enableControlplaneV2": v2}}, OWNER_NAMESPACE)
        await patch(OWNER_RESOURCE, NAMESPACE, {"status": status}, OWNER_NAMESPACE, subresource="status")

    await say(status, v2=v2)
    yield
    await say({"conditions": [READY], "observedGeneration": None}, v2=False)


@pytest.mark.tier("all")
@pytest.mark.needs("kubernetes", "namespaces")
@pytest.mark.timeout(600)
async def test_all_refusals_are_shown_together_and_disappear_once_fixed(tmp_path: Path) -> None:
    async with activities_in_lab(LabOptions()) as harness:
        await harness.lab.destroy("kube-etcd-1", "corrupt-wal")
        await nothing_stands_against_it(harness)
        await everything_is_refused_at_once(harness)
        await what_is_no_reason_to_refuse_is_a_warning(harness, tmp_path)
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(other_etcd(harness, OTHER_NAMESPACE, ready=False))
            await stack.enter_async_context(other_etcd(harness, "default", ready=True))
            await a_drain_that_would_harm_others_is_refused(harness)
            await a_replacement_beside_others_that_ail_is_not(harness)
        await a_world_that_holds_still_is_told_from_one_that_moved(harness)
        await somebody_applies_the_strategy(harness)
        await nothing_stands_against_it(harness)


async def nothing_stands_against_it(harness: ActivityHarness) -> None:
    plan = await harness.plan()
    assert plan.target is not None, plan.refusals
    assert plan.target.node_ready
    assert plan.target.node_lease == ""
    assert not plan.target.volume_can_move
    said = {check.name: check for check in plan.checks}
    assert set(said) == EXPECTED
    assert {name for name, check in said.items() if check.verdict is WARN} <= {"snapshot", "version"}
    assert "etcd valid for 29 days" in said["certificates"].evidence
    assert "lease renewed" in said["node"].evidence
    assert "node-1, node-3: the volume's node affinity" in said["start elsewhere"].evidence
    assert "apart" in said["raft indexes"].evidence
    assert "--drain replica" in said["drain"].evidence


async def everything_is_refused_at_once(harness: ActivityHarness) -> None:
    stop = named("replace-etcd-stop") | {"data": {"reason": "bad firmware"}}
    work = {"conditions": [READY, {"type": "Reconciling", "status": "True"}]}
    settings = {"own_pod": "kube-controller-manager-0"}
    async with there_is(harness, "configmaps", stop, "kube-system"), owner_says(harness, work, v2=True):
        plan = await harness.plan(settings, limits={"hold": "P30D"}, require_snapshot=True)
    assert refused(plan) == {
        *("fleet-wide stop", "no upgrade", "user cluster", "drain", "certificates", "snapshot")
    }
    assert "bad firmware" in said_of(plan, "fleet-wide stop")[1]
    assert "Reconciling is True" in said_of(plan, "no upgrade")[1]
    assert "kube-controller-manager-0 is this worker's own pod" in said_of(plan, "drain")[1]
    assert "30 days" in said_of(plan, "certificates")[1]


async def what_is_no_reason_to_refuse_is_a_warning(harness: ActivityHarness, tmp_path: Path) -> None:
    name = "kube-controller-manager"
    budget = named("blocks-it") | {"spec": {"maxUnavailable": 0, "selector": {"matchLabels": {"app": name}}}}
    doubt = {"conditions": [{"type": "Ready", "status": "Unknown"}], "observedGeneration": 99}
    scratch = [{"name": "scratch", "emptyDir": {}}]
    alone = pod_on(NODES[1], "alone", volumes=scratch, terminationGracePeriodSeconds=1)
    async with (
        owner_says(harness, doubt),
        there_is(harness, "poddisruptionbudgets", budget, OTHER_NAMESPACE),
        there_is(harness, "pods", alone, OTHER_NAMESPACE),
    ):
        await until_blocked(harness)
        plan = await harness.plan(
            {"snapshot_dir": tmp_path}, require_snapshot=True, force_drain=True, delete_emptydir_data=True
        )
    assert plan.target is not None, plan.refusals
    assert said_of(plan, "no upgrade")[0] is WARN
    assert said_of(plan, "snapshot")[0] is OK
    verdict, evidence = said_of(plan, "drain")
    assert verdict is WARN
    assert f"{OTHER_NAMESPACE}/alone" in evidence
    assert "blocks-it" in evidence.partition("blocked now")[2]


async def until_blocked(harness: ActivityHarness) -> None:
    """Wait until a new PDB has counted its pods; until then it denies every eviction without giving the reason."""
    pod = await harness.kube.get("pods", "kube-controller-manager-0", OTHER_NAMESPACE)
    async with asyncio.timeout(60):
        while True:
            answer = await harness.cluster.evict(
                OTHER_NAMESPACE, pod["metadata"]["name"], uid=pod["metadata"]["uid"], dry_run=True
            )
            if "blocks-it" in answer.reason:
                return
            await asyncio.sleep(0.1)


async def a_drain_that_would_harm_others_is_refused(harness: ActivityHarness) -> None:
    alone = pod_on(NODES[1], "alone", terminationGracePeriodSeconds=1)
    behind = {"conditions": [READY], "observedGeneration": 0}
    async with there_is(harness, "pods", alone, OTHER_NAMESPACE), owner_says(harness, behind):
        plan = await harness.plan({"snapshot_dir": Path("/nowhere")})
    assert refused(plan) == {"no upgrade", "snapshot", "other user clusters", "drain"}
    assert "/nowhere" in said_of(plan, "snapshot")[1]
    assert "observed generation 0" in said_of(plan, "no upgrade")[1]
    evidence = said_of(plan, "other user clusters")[1]
    assert f"{OTHER_NAMESPACE}/kube-etcd-0 (not Ready: kube-etcd-0)" in evidence
    assert "default/kube-etcd-0" in evidence
    assert "default/kube-etcd-0 (not Ready" not in evidence
    evidence = said_of(plan, "drain")[1]
    assert "alone: no controller would re-create it; use --force-drain" in evidence
    assert "it is an etcd pod, too" in evidence


async def a_replacement_beside_others_that_ail_is_not(harness: ActivityHarness) -> None:
    """A dead node breaks one member of many user clusters: one of them has to be the first."""
    plan = await harness.plan({"own_pod": "kube-controller-manager-0"}, drain="replica")
    assert plan.target is not None, plan.refusals
    assert said_of(plan, "other user clusters")[0] is WARN
    assert plan.drained == []


async def a_world_that_holds_still_is_told_from_one_that_moved(harness: ActivityHarness) -> None:
    target = await harness.planned_target()

    async def edit(flag: str, strategy: Any) -> None:
        values = {target.flag.path: flag, "/spec/updateStrategy": strategy}
        patch = [{"op": "replace", "path": path, "value": value} for path, value in values.items()]
        await harness.kube.patch("statefulsets", "kube-etcd", patch, NAMESPACE)

    async def recheck() -> None:
        await recheck_before_change(harness.tools, harness.survivors(), target, moment=Moment.EVICTION)

    with pytest.raises(PreconditionFailed, match="reverted the edit"):
        await recheck()
    await edit(target.flag.existing, {"type": "OnDelete"})
    await recheck()
    stop = named("replace-etcd-stop") | {"data": {"reason": "bad firmware"}}
    claim = {"name": "data", "persistentVolumeClaim": {"claimName": target.claim}}
    debug = pod_on(NODES[1], "debug", volumes=[claim], terminationGracePeriodSeconds=1)
    async with (
        there_is(harness, "configmaps", stop, "kube-system"),
        there_is(harness, "pods", debug, NAMESPACE),
    ):
        with pytest.raises(PreconditionFailed) as caught:
            await recheck()
    assert "bad firmware" in str(caught.value)
    assert f"pod debug uses {target.claim}" in str(caught.value)
    await edit(target.flag.original, target.update_strategy)


async def somebody_applies_the_strategy(harness: ActivityHarness) -> None:
    """The remedy works when it is run unchanged."""
    applied = {"apiVersion": "apps/v1", "kind": "StatefulSet", **named("kube-etcd")}
    applied["spec"] = {"updateStrategy": {"type": "RollingUpdate"}}
    path = f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/kube-etcd"

    async def apply(manager: str) -> None:
        params = {"fieldManager": manager, "force": "true"}
        kind = "application/apply-patch+yaml"
        await harness.kube.request("PATCH", path, body=applied, content_type=kind, params=params)

    await apply("helm")  # by a person, who does not do so again by itself
    plan = await harness.plan()
    assert plan.target is not None, plan.refusals
    assert said_of(plan, "no other manager") == (WARN, "helm applies /spec/updateStrategy")
    await apply("gitops")
    plan = await harness.plan()
    assert refused(plan) == {"no other manager"}
    assert "gitops applies /spec/updateStrategy" in said_of(plan, "no other manager")[1]
    (check,) = plan.refusals
    assert '{"op":"replace","path":"/metadata/managedFields","value":[{}]}' in check.remedy
    await harness.kube.patch(
        "statefulsets",
        "kube-etcd",
        [{"op": "replace", "path": "/metadata/managedFields", "value": [{}]}],
        NAMESPACE,
    )
