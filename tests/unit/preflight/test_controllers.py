"""The preflight finds the StatefulSet, and refuses at once if an operator replaces its members, naming the operator."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from replace_etcd.cluster import STATEFUL_SET, Kind, Object
from replace_etcd.errors import Forbidden
from replace_etcd.models.plan import Check, Findings, Verdict
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.observation.lookup import find_stateful_set
from replace_etcd.preflight.stages import check_objects
from replace_etcd.preflight.state import PreflightState
from replace_etcd.preflight.stateful_set.controllers import refuse_if_others_replace
from replace_etcd.settings import Settings
from tests.support import stateful_sets
from tests.support.records import record
from tests.support.script import TARGET


def tools_for(*there: Object, may_list: bool = True, **settings: str) -> Any:
    """A worker's tools in an admin cluster with these StatefulSets."""

    async def get(kind: Kind, name: str, _: str) -> Object | None:
        found = there if kind is STATEFUL_SET else ()
        return next((one for one in found if one["metadata"]["name"] == name), None)

    async def find(kind: Kind, namespace: str | None = None, **_: Any) -> list[Object]:
        if kind is not STATEFUL_SET:
            return []
        if not may_list:
            raise Forbidden(403, "Forbidden", "statefulsets may not be listed")
        return [one for one in there if namespace in (None, one["metadata"]["namespace"])]

    return SimpleNamespace(
        cluster=SimpleNamespace(get=get, find=find, now=lambda: None),
        settings=Settings.model_validate(settings),
    )


def created(made: Object) -> Object:
    """Add the fields that the API server sets."""
    added = {"uid": made["metadata"]["name"], "creationTimestamp": "2026-07-01T12:00:00+00:00"}
    return made | {"metadata": made["metadata"] | added}


async def refusal(*there: Object, may_list: bool = True, named: str | None = None, **settings: str) -> Check:
    """Return the only refusal for a namespace with these StatefulSets."""

    tools = tools_for(*there, may_list=may_list, **settings)
    state = PreflightState(tools, ReplacementRequest(user_cluster="tenant", stateful_set=named), Findings())
    await check_objects(state)
    (check,) = (check for check in state.findings.checks if check.verdict is Verdict.REFUSE)
    assert not state.findings.may_go_on
    return check


@pytest.mark.parametrize(
    ("made", "evidence", "own_way"),
    [
        (
            stateful_sets.HYPERSHIFT,
            "HyperShift manages tenant/etcd: owner HostedControlPlane tenant (hypershift.openshift.io),"
            " init container reset-member",
            "delete the pod and its claim",
        ),
        (
            stateful_sets.ETCD_DRUID,
            "Gardener's etcd-druid manages tenant/etcd-main: owner Etcd tenant (druid.gardener.cloud)",
            "leave it to the sidecar backup-restore",
        ),
        (
            stateful_sets.COZYSTACK,
            "Cozystack's etcd-operator manages tenant/etcd: owner EtcdCluster tenant (etcd.aenix.io)",
            "replace the member by hand",
        ),
    ],
)
async def test_refusal_names_the_operator_and_its_own_procedure(
    made: Object, evidence: str, own_way: str
) -> None:
    """This also holds if the settings name a StatefulSet that does not exist in the namespace."""
    check = await refusal(made)
    assert (check.name, check.evidence) == ("who replaces members", evidence)
    assert check.way_out.startswith(f"its own way: {own_way}")


@pytest.mark.parametrize(
    ("made", "evidence"),
    [
        (
            stateful_sets.KUBECEPTION,
            "replace-etcd, which also adds the new one (kubeception: name kube-etcd)",
        ),
        (
            stateful_sets.KAMAJI,
            "replace-etcd, which also adds the new one (Kamaji: label app.kubernetes.io/name: kamaji-etcd)",
        ),
        (stateful_sets.stateful_set("db"), "replace-etcd, which also adds the new one (no known product)"),
        (
            stateful_sets.BITNAMI,
            "bitnami/etcd adds members by itself in tenant/etcd: variable ETCD_ON_K8S;"
            " it adds the new one, and replace-etcd does the rest",
        ),
    ],
)
def test_the_plan_says_who_adds_the_new_member(made: Object, evidence: str) -> None:
    state = PreflightState(tools_for(made), ReplacementRequest(user_cluster="tenant"), Findings())
    assert not refuse_if_others_replace(state, made)
    (check,) = state.findings.checks
    assert (check.name, check.verdict, check.evidence) == ("who replaces members", Verdict.OK, evidence)


@pytest.mark.parametrize(("product", "refused"), [("KAMAJI", False), ("KUBECEPTION", True)])
async def test_only_the_vendor_s_etcd_needs_the_vendor_s_object(product: str, refused: bool) -> None:
    """Other products lack the namespace in which the permission to read that object could be granted."""
    tools = tools_for(created(getattr(stateful_sets, product)))
    state = PreflightState(tools, ReplacementRequest(user_cluster="tenant"), Findings())
    state.owner_not_read = "403 Forbidden"
    await check_objects(state)
    assert any("403 Forbidden" in check.evidence for check in state.findings.checks) is refused


async def test_an_unfinished_replacement_is_found_by_the_name_of_its_pod() -> None:
    """The settings may have named another StatefulSet when the replacement began."""
    state = PreflightState(
        tools_for(created(stateful_sets.KUBECEPTION), created(stateful_sets.KAMAJI)),
        ReplacementRequest(user_cluster="tenant"),
        Findings(),
        record=record(target=TARGET.model_copy(update={"replica": "kamaji-etcd-1"})),
    )
    await check_objects(state)
    assert state.stateful_set_name == "kamaji-etcd"


@pytest.mark.parametrize(
    ("there", "evidence", "way_out"),
    [
        (
            True,
            "",
            "finish that replacement first: replace-etcd start --user-cluster tenant --stateful-set kamaji-etcd",
        ),
        (False, ", which is gone", "kubectl -n tenant delete configmap kube-etcd-replacement"),
    ],
)
async def test_unfinished_replacement_blocks_another_etcd_in_the_namespace(
    there: bool, evidence: str, way_out: str
) -> None:
    """One namespace has one record."""
    state = PreflightState(
        tools_for(*[created(stateful_sets.KAMAJI)] * there, created(stateful_sets.KUBECEPTION)),
        ReplacementRequest(user_cluster="tenant", stateful_set="kube-etcd"),
        Findings(),
        record=record(target=TARGET.model_copy(update={"replica": "kamaji-etcd-1"})),
    )
    await check_objects(state)
    (check,) = state.findings.checks
    assert check.evidence == f"the unfinished replacement in tenant is of kamaji-etcd{evidence}"
    assert check.way_out.endswith(way_out)


async def test_an_etcd_with_one_member_is_refused_with_the_reason() -> None:
    alone = created(stateful_sets.KAMAJI)
    check = await refusal(alone | {"spec": alone["spec"] | {"replicas": 1}})
    assert check.evidence.startswith(
        "tenant/kamaji-etcd: it has 1 member: without the failed one, no majority"
    )


@pytest.mark.parametrize(
    ("may_list", "more"), [(True, ", but etcd runs in kamaji-etcd (Kamaji)"), (False, "")]
)
async def test_refusal_for_a_missing_stateful_set_lists_the_existing_ones(may_list: bool, more: str) -> None:
    check = await refusal(stateful_sets.KAMAJI, may_list=may_list, named="mine")
    assert check.evidence == f"there is no StatefulSet tenant/mine{more}"


@pytest.mark.parametrize(
    ("namespace", "named", "meant"), [("tennant", None, "tenant"), ("tenant", "kamaji-ectd", "kamaji-etcd")]
)
async def test_typing_error_gets_a_near_name(namespace, named, meant):
    found = await find_stateful_set(tools_for(stateful_sets.KAMAJI), namespace, named=named)
    assert found.why_not.endswith(f"; did you mean {meant}?")


async def test_request_must_name_the_stateful_set_if_there_are_several() -> None:
    check = await refusal(stateful_sets.KAMAJI, stateful_sets.stateful_set("db"))
    assert check.evidence == "etcd runs in several StatefulSets of tenant: kamaji-etcd (Kamaji), db"
    assert "--stateful-set" in check.way_out


@pytest.mark.parametrize(
    ("asked", "found"),
    [
        ({}, "kube-etcd"),
        ({"named": "kamaji-etcd"}, "kamaji-etcd"),
        ({"replica": "kamaji-etcd-1"}, "kamaji-etcd"),
        ({"replica": "web-1"}, "kube-etcd"),
    ],
)
async def test_request_selects_the_stateful_set_by_name_or_by_pod(asked: dict[str, str], found: str) -> None:
    which = await find_stateful_set(
        tools_for(stateful_sets.KUBECEPTION, stateful_sets.KAMAJI), "tenant", **asked
    )
    assert which.stateful_set is not None
    assert which.stateful_set["metadata"]["name"] == found


async def test_the_only_etcd_needs_no_name() -> None:
    which = await find_stateful_set(tools_for(stateful_sets.KAMAJI), "tenant")
    assert which.stateful_set == stateful_sets.KAMAJI
