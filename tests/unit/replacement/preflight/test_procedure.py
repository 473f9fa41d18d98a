"""Which procedure a plan chooses, and which appliers the plan of the runbook names."""

import posixpath
from dataclasses import replace
from types import SimpleNamespace

import pytest

from replace_etcd.diagnosis.observation.permissions import InPlaceLimits
from replace_etcd.models.plan import Verdict
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.replacement.preflight.certificates import find_certificate_volumes, find_certificates
from replace_etcd.replacement.preflight.facts import Product, Unfinished
from replace_etcd.replacement.preflight.procedures.choice import choose_by_limits, choose_by_manifest
from replace_etcd.replacement.preflight.procedures.in_place import PlannedInPlace
from replace_etcd.replacement.preflight.procedures.runbook import PlannedRunbook
from replace_etcd.settings import Settings
from tests.support.doubles.planning import not_ok, planning, pod_spec_of


def chosen(manifest, limits=None, **fields):
    """Return whether the procedure in place is chosen, and the check that says why."""
    wanted = ReplacementRequest(user_cluster="tenant", **fields).wanted_procedure
    by_manifest = choose_by_manifest(manifest, Product(), wanted, Unfinished())
    procedure, (check,) = by_manifest or choose_by_limits(
        manifest, Product(), wanted, limits or InPlaceLimits([])
    )
    return isinstance(procedure, PlannedInPlace), check


def other_product():
    manifest = planning().manifest
    manifest.stateful_set["metadata"]["name"] = "etcd"
    return replace(manifest, is_vendors=False)


@pytest.mark.parametrize(
    ("fields", "in_place"),
    [
        ({}, True),
        ({"drain": "replica", "pod_disruption_budget": "keep"}, True),
        ({"drain": "node"}, False),
        ({"pod_disruption_budget": "delete"}, False),
        ({"procedure": "runbook"}, False),
    ],
)
def test_an_option_of_the_runbook_selects_the_runbook(fields, in_place):
    is_in_place, check = chosen(other_product(), **fields)
    assert (check.verdict, is_in_place) == (Verdict.OK, in_place)


def test_in_place_is_refused_on_fargate():
    manifest = other_product()
    manifest.pods["kube-etcd-1"]["metadata"]["labels"]["eks.amazonaws.com/fargate-profile"] = "default"
    is_in_place, check = chosen(manifest, procedure="in-place")
    assert (check.verdict, is_in_place) == (Verdict.REFUSE, False)
    assert "on Fargate a node ends with its pod" in check.evidence


async def test_only_a_pod_with_the_members_mounts_can_use_certificates_of_a_csi_driver():
    situation = planning()
    files = posixpath.dirname(situation.members.observed.etcdctl.cert)
    spec = situation.failed_pod["spec"]
    spec["volumes"].append({"name": "tls", "csi": {"driver": "csi.cert-manager.io"}})
    spec["containers"][0]["volumeMounts"].append({"name": "tls", "mountPath": files})
    arguments = (situation.manifest, situation.members, situation.replaced.replica)
    assert find_certificate_volumes(*arguments) is None
    tools = SimpleNamespace(settings=Settings())
    _, (check,) = await find_certificates(tools, *arguments, has_same_mounts=True)
    assert (check.verdict, "the volume tls" in check.evidence) == (Verdict.OK, True)


@pytest.mark.parametrize(("procedure", "verdict"), [("auto", Verdict.OK), ("in-place", Verdict.REFUSE)])
def test_data_in_an_empty_dir_needs_the_runbook(procedure, verdict):
    manifest = other_product()
    manifest.stateful_set["spec"]["volumeClaimTemplates"] = []
    pod_spec_of(manifest)["volumes"] = [{"name": "disk", "emptyDir": {}}]
    is_in_place, check = chosen(manifest, procedure=procedure)
    assert (check.verdict, is_in_place, "emptyDir" in check.evidence) == (verdict, False, True)


def test_a_worker_that_may_not_patch_pods_uses_the_runbook():
    manifest = other_product()
    is_in_place, check = chosen(manifest, InPlaceLimits(["patch pods"]))
    assert (is_in_place, "may not patch pods" in check.evidence) == (False, True)


@pytest.mark.parametrize(
    ("marks", "command"),
    [
        ({"argocd.argoproj.io/tracking-id": "shop:apps/StatefulSet:shop/etcd"}, "argocd app set shop "),
        (
            {"helm.toolkit.fluxcd.io/name": "etcd", "helm.toolkit.fluxcd.io/namespace": "flux"},
            "flux suspend helmrelease etcd -n flux",
        ),
    ],
)
def test_only_the_runbook_names_an_applier(marks, command):
    manifest = other_product()
    manifest.stateful_set["metadata"]["annotations"] = marks
    flag = planning().procedure.flag
    assert [
        command in check.remedy for check in not_ok(PlannedRunbook(flag=flag).check_managers(manifest))
    ] == [True]
    assert not_ok(PlannedInPlace(flag=flag).check_managers(manifest)) == []
