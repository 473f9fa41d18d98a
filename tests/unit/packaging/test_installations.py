"""What each documented installation can carry out, and the check of the workers' requests against its permissions."""

from types import SimpleNamespace

import pytest

from lab.fixture.names import NAMESPACE
from replace_etcd.diagnosis.observation.permissions import Right
from replace_etcd.settings import Settings
from replace_etcd.shared_worker.kinds_of_run import check_kinds_of_run
from tests.support.rights.installations import (
    CHART,
    GKE_CHART,
    PROCESS,
    TENANT,
    allows,
    chart,
    installations,
    rights_in,
)
from tests.support.rights.requests import not_granted, right_of

pytestmark = pytest.mark.needs("helm")
ALL = {CHART, GKE_CHART, PROCESS, TENANT}
CORE, APPS = (f"{prefix}/v1/namespaces/{NAMESPACE}" for prefix in ("/api", "/apis/apps"))


@pytest.mark.parametrize(
    ("method", "path", "lacking"),
    [
        ("GET", f"{APPS}/controllerrevisions", set()),
        ("GET", f"{APPS}/controllerrevisions/a", set()),
        ("PATCH", f"{CORE}/configmaps/options", set()),
        ("POST", f"{CORE}/services", set()),
        ("GET", f"{CORE}/pods/a/exec?command=ls", set()),
        ("GET", "/api/v1/namespaces/kube-system", set()),
        ("GET", f"{APPS}/statefulsets?watch=1&fieldSelector=metadata.name%3Detcd", set()),
        ("GET", f"{APPS}/statefulsets?watch=1", {GKE_CHART, PROCESS}),
        ("PUT", f"{CORE}/configmaps/options", ALL),
        ("PATCH", f"{CORE}/pods/a/status", ALL),
        ("GET", f"{CORE}/persistentvolumeclaims?watch=1&fieldSelector=metadata.name%3Da", set()),
        ("PATCH", f"{CORE}/persistentvolumeclaims/a", ALL),
        ("DELETE", "/api/v1/nodes/a", ALL - {TENANT}),
    ],
)
def test_request_is_held_against_every_installation(method, path, lacking):
    assert {line.partition(" does not")[0] for line in not_granted([right_of(method, path)])} == lacking


async def impossible(granted, *, is_vendors=False, snapshot_dir="/snapshots", namespace=NAMESPACE):
    """Return the warnings of `doctor` by the kind of run."""

    async def rules(_):
        return []

    async def permitted(verb, group, resource, namespace, *, subresource, name):
        return allows(granted, Right(verb, group, resource, subresource, namespace, name))

    settings = Settings(snapshot_dir=snapshot_dir)
    tools = SimpleNamespace(cluster=SimpleNamespace(rules=rules, permitted=permitted), settings=settings)
    possible, *warnings = await check_kinds_of_run(tools, [settings], namespace, is_vendors=is_vendors)
    assert all(check.verdict == "warn" and check.name not in possible.evidence for check in warnings)
    return {check.name: check for check in warnings}


@pytest.mark.parametrize("name", sorted(ALL))
async def test_doctor_finds_every_kind_of_run_possible_with_the_permissions_of_a_recovery(name):
    found = await impossible(installations()[name], is_vendors=name in (GKE_CHART, PROCESS))
    assert [*found] == (["move to a new volume"] if name == TENANT else [])


async def test_doctor_names_the_switch_or_the_setting_that_a_kind_of_run_lacks():
    found = await impossible(rights_in(chart()))
    assert [*found] == ["repair", "restore"]
    assert "recovery=true" in found["repair"].remedy
    granted = installations()[CHART]
    assert [*await impossible(granted, snapshot_dir=None)] == ["restore"]
    assert [*await impossible({right for right in granted if right.resource != "controllerrevisions"})] == [
        "repair"
    ]
    without_jobs = await impossible({right for right in granted if right.resource != "jobs"})
    assert [(name, "drill=true" in check.remedy) for name, check in without_jobs.items()] == [("drill", True)]
    assert "name a namespace" in (await impossible(granted, namespace=""))["repair"].remedy
