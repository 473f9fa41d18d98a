"""Which procedure a plan chooses, and which appliers the plan of the runbook names."""

import pytest

from replace_etcd.models.plan import Verdict
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.observation.permissions import InPlaceLimits
from replace_etcd.preflight.procedure import choose_by_limits, choose_by_manifest
from replace_etcd.preflight.stateful_set.controllers import check_managers
from tests.unit.preflight.planning import not_ok, planning, template_of


def chosen(state, limits=None, **fields):
    request = ReplacementRequest(user_cluster="tenant", **fields)
    state.request = request.model_copy(update={"procedure": request.wanted_procedure})
    if not choose_by_manifest(state):
        choose_by_limits(state, limits or InPlaceLimits([]))
    (check,) = state.findings.checks
    return check


def other_product(**container):
    state, _ = planning(**container)
    state.stateful_set["metadata"]["name"] = "etcd"
    return state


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
    state = other_product()
    assert (chosen(state, **fields).verdict, state.in_place) == (Verdict.OK, in_place)


@pytest.mark.parametrize(("procedure", "verdict"), [("auto", Verdict.OK), ("in-place", Verdict.REFUSE)])
def test_data_in_an_empty_dir_needs_the_runbook(procedure, verdict):
    state = other_product()
    state.stateful_set["spec"]["volumeClaimTemplates"] = []
    template_of(state)["volumes"] = [{"name": "disk", "emptyDir": {}}]
    check = chosen(state, procedure=procedure)
    assert (check.verdict, state.in_place, "emptyDir" in check.evidence) == (verdict, False, True)


def test_a_worker_that_may_not_patch_pods_uses_the_runbook():
    state = other_product()
    check = chosen(state, InPlaceLimits(["patch pods"]))
    assert (state.in_place, "may not patch pods" in check.evidence) == (False, True)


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
    for in_place in (False, True):
        state = other_product()
        state.in_place, state.stateful_set["metadata"]["annotations"] = in_place, marks
        check_managers(state)
        assert [command in check.way_out for check in not_ok(state)] == [True] * (not in_place)
