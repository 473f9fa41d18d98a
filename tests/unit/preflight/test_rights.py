"""The permission check covers every permission with few requests and few connections."""

import asyncio
from types import SimpleNamespace
from typing import Any

from replace_etcd.kubernetes.objects import ResourceRule
from replace_etcd.observation.permissions import CONNECTIONS, EVERYWHERE, Right, missing_rights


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
