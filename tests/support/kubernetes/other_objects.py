"""Creates objects of other tenants in the admin cluster, for tests of the preflight."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

from lab.fixture.names import NODES
from lab.kube_client import ApiError
from replace_etcd.models.plan import Plan, Verdict
from tests.support.activity_harness import ActivityHarness

SLEEPER = {"name": "main", "image": "registry.example/x:1", "command": ["/bin/sh", "-c", "sleep infinity"]}


@asynccontextmanager
async def there_is(harness: ActivityHarness, resource: str, body: Any, namespace: str) -> AsyncIterator[None]:
    """Create an object for the duration of the block, and ensure that it is gone afterwards."""
    made = await harness.kube.create(resource, body, namespace)
    name = made["metadata"]["name"]
    yield
    await harness.kube.delete(resource, name, namespace)
    async with asyncio.timeout(60):
        while await harness.kube.find(resource, name, namespace):  # noqa: ASYNC110 - no watch over one object
            await asyncio.sleep(0.1)


def named(name: str, **metadata: Any) -> dict[str, Any]:
    return {"metadata": {"name": name, **metadata}}


def refused(plan: Plan) -> set[str]:
    assert plan.target is None
    assert all(check.evidence and check.remedy for check in plan.refusals)
    return {check.name for check in plan.refusals}


def said_of(plan: Plan, name: str) -> tuple[Verdict, str]:
    (check,) = [check for check in plan.checks if check.name == name]
    return check.verdict, check.evidence


def pod_on(node: str, name: str, **spec: Any) -> dict[str, Any]:
    return named(name) | {"spec": {"nodeName": node, "containers": [SLEEPER], **spec}}


@asynccontextmanager
async def other_etcd(harness: ActivityHarness, namespace: str, *, ready: bool) -> AsyncIterator[None]:
    """Provide the etcd of another user cluster on the node of kube-etcd-1, for the duration of the block."""
    labels = {"app": "kube-etcd"}
    failing = {} if ready else {"readinessProbe": {"exec": {"command": ["false"]}}}
    container = {**SLEEPER, **failing}
    spec = {"containers": [container], "nodeName": NODES[1], "terminationGracePeriodSeconds": 1}
    template = {"metadata": {"labels": labels}, "spec": spec}
    shape = {"replicas": 1, "serviceName": "x", "selector": {"matchLabels": labels}, "template": template}
    await harness.kube.create("statefulsets", named("kube-etcd") | {"spec": shape}, namespace)
    async with asyncio.timeout(60):
        while not await _is_as_wished(harness, namespace, ready=ready):  # noqa: ASYNC110 - one object, some moments
            await asyncio.sleep(0.1)
    yield
    await harness.kube.delete("statefulsets", "kube-etcd", namespace)
    async with asyncio.timeout(60):
        while await harness.kube.find("pods", "kube-etcd-0", namespace):
            with suppress(ApiError):
                await harness.kube.delete("pods", "kube-etcd-0", namespace, None, gracePeriodSeconds="0")
            await asyncio.sleep(0.1)


async def _is_as_wished(harness: ActivityHarness, namespace: str, *, ready: bool) -> bool:
    pod = await harness.kube.find("pods", "kube-etcd-0", namespace) or {"status": {}}
    statuses = pod["status"].get("containerStatuses") or []
    return bool(statuses) and "running" in statuses[0]["state"] and statuses[0]["ready"] is ready
