"""The preflight checks exactly the permissions that rbac.yaml grants, with few requests and few connections."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from replace_etcd.diagnosis.observation.permissions import CONNECTIONS, EVERYWHERE, Right, missing_rights
from replace_etcd.kubernetes.objects import ResourceRule
from replace_etcd.replacement.preflight.rights import (
    copy_rights,
    drill_rights,
    event_rights,
    lock_rights,
    log_rights,
    name_rights,
    new_volume_rights,
    pod_volume_rights,
    revision_rights,
    rights,
    template_rights,
    volume_trial_rights,
)
from replace_etcd.settings import Settings
from tests.support.rights.rbac import BINDINGS, manifests, rights_of, roles

USER_CLUSTER = "user-cluster-1"
SETTINGS = Settings()


def all_rights(*, whole_node: bool) -> list[Right]:
    optional = [*event_rights(USER_CLUSTER), *template_rights(USER_CLUSTER), *name_rights(USER_CLUSTER)]
    optional += [*log_rights(USER_CLUSTER), *lock_rights(), *pod_volume_rights(USER_CLUSTER)]
    optional += [
        *volume_trial_rights(USER_CLUSTER),
        *revision_rights(USER_CLUSTER),
        *drill_rights(USER_CLUSTER),
    ]
    new_volume = [*new_volume_rights(USER_CLUSTER), *copy_rights(SETTINGS, USER_CLUSTER)]
    return [*rights(SETTINGS, USER_CLUSTER, whole_node=whole_node), *optional, *new_volume]


@pytest.mark.parametrize("whole_node", [True, False])
def test_granted_permissions_equal_the_checked_permissions(whole_node: bool) -> None:
    granted = [right for role in roles(whole_node=whole_node) for right in rights_of(role)]
    assert len(granted) == len(set(granted)), "a right is granted twice"
    assert set(granted) == set(all_rights(whole_node=whole_node))


def test_without_node_drain_pod_permissions_are_limited_to_the_user_cluster() -> None:
    granted = [right for role in roles(whole_node=False) for right in rights_of(role)]
    assert {right.namespace for right in granted if right.resource == "pods"} == {USER_CLUSTER}


def test_every_role_is_bound_to_the_one_service_account() -> None:
    bound = {
        (one["roleRef"]["kind"], one["roleRef"]["name"], one["metadata"].get("namespace"))
        for one in manifests()
        if one["kind"] in BINDINGS
        and one["subjects"]
        == [{"kind": "ServiceAccount", "name": "replace-etcd", "namespace": "replace-etcd"}]
    }
    assert bound == {
        (role["kind"], role["metadata"]["name"], role["metadata"].get("namespace")) for role in roles()
    }


async def test_access_reviews_share_a_few_connections() -> None:
    at_once, most = 0, 0

    async def permitted(verb: str, *_: Any, **__: Any) -> bool:
        nonlocal at_once, most
        at_once += 1
        most = max(most, at_once)
        await asyncio.sleep(0)
        at_once -= 1
        return verb != "verb-7"

    async def rules(_: str) -> list[Any]:
        return []

    tools: Any = SimpleNamespace(cluster=SimpleNamespace(permitted=permitted, rules=rules))
    wanted = [Right(f"verb-{number}", "", "pods") for number in range(5 * CONNECTIONS)]
    assert await missing_rights(tools, wanted) == [str(wanted[7])]
    assert most == CONNECTIONS


async def test_permissions_granted_by_the_rules_need_no_access_review() -> None:
    asked = []

    async def permitted(verb: str, _: str, resource: str, *__: Any, **___: Any) -> bool:
        asked.append(f"{verb} {resource}")
        return False

    async def rules(namespace: str) -> list[Any]:
        if namespace == EVERYWHERE:
            return [ResourceRule({"verbs": ["list"], "apiGroups": [""], "resources": ["nodes", "pods"]})]
        pods = {"verbs": ["get", "create"], "apiGroups": [""], "resources": ["pods", "*/exec"]}
        named = {"verbs": ["*"], "apiGroups": ["apps"], "resources": ["statefulsets"], "resourceNames": ["a"]}
        return [ResourceRule(pods), ResourceRule(named)]

    tools: Any = SimpleNamespace(cluster=SimpleNamespace(permitted=permitted, rules=rules))
    granted = [
        Right("get", "", "pods", namespace="n"),
        Right("create", "", "pods", "exec", "n"),
        Right("patch", "apps", "statefulsets", namespace="n", name="a"),
        Right("list", "", "nodes"),
        Right("list", "", "pods", namespace="n"),
    ]
    others = [
        Right("delete", "", "pods", namespace="n"),
        Right("create", "", "pods", "eviction", "n"),
        Right("get", "apps", "pods", namespace="n"),
        Right("patch", "apps", "statefulsets", namespace="n", name="b"),
        Right("patch", "apps", "statefulsets", namespace="n"),
        Right("get", "", "pods"),
    ]
    assert await missing_rights(tools, [*granted, *others]) == [str(right) for right in others]
    assert len(asked) == len(others)
