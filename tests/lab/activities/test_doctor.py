"""What the worker sees of itself, on a real API: whole, and where something is missing."""

import copy
from pathlib import Path

import pytest
from temporalio.testing import ActivityEnvironment

from activities.inspections.doctor import DoctorActivities
from replace_etcd.audit.keeper import AuditKeeper
from replace_etcd.diagnosis.observation.permissions import Right
from replace_etcd.kubernetes.cluster import STATEFUL_SET, AdminCluster
from replace_etcd.models.doctor import DoctorRequest, DoctorResult
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.runs.toolbox import Toolbox
from replace_etcd.settings import Settings
from tests.support.activity_harness import IDENTITY, ActivityHarness
from tests.support.doubles.stateful_sets import KUBECEPTION
from tests.support.lab.scratch_namespace import ScratchNamespace
from tests.support.rights.limited_worker import grant, worker
from tests.support.waiting import until

__all__ = ["worker"]

pytestmark = pytest.mark.tier("ci")


async def diagnosed(
    harness: ActivityHarness, cluster: AdminCluster, user_cluster: str | None, **settings: object
) -> dict[str, Check]:
    tools = Toolbox(cluster, Settings.model_validate(settings), IDENTITY, harness.tools.runs)
    request = DoctorRequest(user_cluster=user_cluster)
    seen: DoctorResult = await ActivityEnvironment().run(DoctorActivities(tools).diagnose, request)
    assert seen.host
    return {check.name: check for check in seen.checks}


@pytest.fixture
async def supported(harness: ActivityHarness, scratch: ScratchNamespace) -> None:
    """Put a StatefulSet whose members can be replaced in the place of the harness's, which has one pod and no data."""
    await harness.cluster.delete(
        STATEFUL_SET, "kube-etcd", scratch.namespace, uid=harness.target.stateful_set_uid
    )
    await harness.cluster.wait_for(
        STATEFUL_SET, "kube-etcd", scratch.namespace, lambda found: not found, seconds=60
    )
    made = copy.deepcopy(KUBECEPTION)
    made["metadata"]["namespace"] = scratch.namespace
    made["spec"]["template"]["spec"]["containers"][0]["name"] = "kube-etcd"
    await harness.cluster.create(STATEFUL_SET, made, scratch.namespace)


async def test_policy_for_approvals_is_stated(harness: ActivityHarness) -> None:
    async def policy(**settings):
        check = (await diagnosed(harness, harness.cluster, None, **settings))["approvals"]
        return check.verdict, check.evidence.startswith("every run"), "only with a token" in check.evidence

    verified = {"only_verified_approvals": True, "audit": "sqlite://"}
    assert await policy() == (Verdict.OK, False, False)
    assert await policy(**verified) == (Verdict.WARN, False, True)
    assert await policy(**verified, require_approval=True) == (Verdict.OK, True, True)
    assert await policy(**verified | {"audit": ""}, require_approval=True) == (Verdict.REFUSE, True, True)


@pytest.mark.usefixtures("supported")
async def test_worker_with_all_rights_passes(
    harness: ActivityHarness, scratch: ScratchNamespace, tmp_path: Path
) -> None:
    seen = await diagnosed(
        harness, harness.cluster, scratch.namespace, snapshot_dir=tmp_path, utility_image="etcd-util:1.28"
    )
    refused = [check for check in seen.values() if check.verdict is Verdict.REFUSE]
    assert refused == []
    assert "--initial-cluster-state=new" in seen["etcd"].evidence
    assert seen["PodDisruptionBudget"].verdict is Verdict.WARN  # the harness creates none
    assert seen["snapshots"].verdict is Verdict.OK
    assert seen["utility image"].verdict is Verdict.OK


async def test_a_worker_without_rights_names_what_is_missing(
    harness: ActivityHarness, scratch: ScratchNamespace, worker: AdminCluster
) -> None:
    seen = await diagnosed(harness, worker, scratch.namespace)
    assert "which may not exist" in seen["namespace"].evidence
    assert not {"user cluster", "kinds of run", f"permissions, {scratch.namespace}"} & seen.keys()

    await grant(scratch, [Right("get", "", "namespaces")])
    await until(lambda: worker.permitted("get", "", "namespaces", None))
    seen = await diagnosed(harness, worker, scratch.namespace, snapshot_dir="/no/such/place")
    for name in (
        "permissions, everywhere",
        f"permissions, {scratch.namespace}",
        "permissions, janitor",
        "stop",
        "user cluster",
        "snapshots",
    ):
        assert seen[name].verdict is Verdict.REFUSE, name
        assert seen[name].remedy
    assert "patch nodes" in seen["permissions, everywhere"].evidence
    assert "create pods/exec" in seen[f"permissions, {scratch.namespace}"].evidence
    assert seen["utility image"].verdict is Verdict.WARN


async def test_audit_that_can_only_be_read_is_refused(harness: ActivityHarness, tmp_path: Path) -> None:
    async def check_of(url: str) -> Check:
        audit = AuditKeeper(url)
        tools = Toolbox(harness.cluster, Settings(), IDENTITY, harness.tools.runs, audit)
        seen = await ActivityEnvironment().run(DoctorActivities(tools).diagnose, DoctorRequest())
        assert await audit.ask(lambda store: store.verify().events) == 0
        await audit.close()
        return next(check for check in seen.checks if check.name == "audit")

    assert (await check_of(f"sqlite:///{tmp_path}/audit.db")).verdict is Verdict.OK
    check = await check_of(f"sqlite:///file:{tmp_path}/audit.db?mode=ro&uri=true")
    assert (check.verdict, "readonly database" in check.evidence) == (Verdict.REFUSE, True)


async def test_a_janitor_that_may_not_find_the_records_is_named(
    harness: ActivityHarness, scratch: ScratchNamespace, worker: AdminCluster
) -> None:
    seen = await diagnosed(harness, worker, None)
    assert "missing: list configmaps (cluster-wide)" in seen["permissions, janitor"].evidence
    seen = await diagnosed(harness, worker, None, namespaces="a,b")
    assert "get configmaps kube-etcd-replacement (namespace b)" in seen["permissions, janitor"].evidence
    seen = await diagnosed(harness, worker, None, janitor_interval_seconds=0)
    assert "permissions, janitor" not in seen


@pytest.mark.usefixtures("supported")
@pytest.mark.parametrize("setting", ["stateful_set", "container"])
async def test_the_only_etcd_is_found_under_other_names(
    harness: ActivityHarness, scratch: ScratchNamespace, setting: str
) -> None:
    seen = await diagnosed(harness, harness.cluster, scratch.namespace, **{setting: "other"})
    assert seen["etcd"].verdict is Verdict.OK
    assert seen["etcd"].evidence.startswith("StatefulSet kube-etcd, container kube-etcd: etcd, ")


async def test_a_namespace_without_etcd_is_named(harness: ActivityHarness, scratch: ScratchNamespace) -> None:
    seen = await diagnosed(harness, harness.cluster, "default")
    assert seen["etcd"].verdict is Verdict.REFUSE
    assert "check the namespace" in seen["etcd"].remedy
