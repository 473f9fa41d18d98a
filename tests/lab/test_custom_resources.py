"""Custom resources: served once they are defined, with generation and status as their definition says."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest

from lab.kube_client import ApiError, KubeClient
from tests.support.lab.scratch_namespace import PATIENCE, ScratchNamespace

Json = dict[str, Any]
GROUP = "onprem.example.com"
WIDGETS = f"{GROUP}/v1/onpremuserclusters"


@pytest.fixture
async def defined(scratch: ScratchNamespace, client: KubeClient) -> AsyncIterator[None]:
    """The definition of onpremuserclusters, established."""
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    spec = {
        "group": GROUP,
        "scope": "Namespaced",
        "names": {
            "kind": "OnPremUserCluster",
            "plural": "onpremuserclusters",
            "singular": "onpremusercluster",
        },
        "versions": [{**version, "subresources": {"status": {}}}],
    }
    name = f"onpremuserclusters.{GROUP}"
    await client.create("customresourcedefinitions", {"metadata": {"name": name}, "spec": spec})
    await scratch.until(is_established, "customresourcedefinitions", name, namespace="")
    yield
    removed = await client.get("customresourcedefinitions", name)
    await client.delete("customresourcedefinitions", name)
    await scratch.until_gone(
        "customresourcedefinitions", name, removed["metadata"]["uid"], namespace="", within=30
    )


def is_established(definition: Json) -> bool:
    conditions = definition.get("status", {}).get("conditions") or ()
    return any(found["type"] == "Established" and found["status"] == "True" for found in conditions)


def cluster(**spec: Any) -> Json:
    head = {"apiVersion": f"{GROUP}/v1", "kind": "OnPremUserCluster"}
    return {**head, "metadata": {"name": "user-cluster-1"}, "spec": spec}


async def until_served(scratch: ScratchNamespace) -> Json:
    """Create the first object as soon as the kind is served."""
    async with asyncio.timeout(PATIENCE):
        while True:
            try:
                return await scratch.create(WIDGETS, cluster(enableControlplaneV2=False))
            except ApiError as error:
                if error.code != 404:
                    raise


@pytest.mark.usefixtures("defined")
async def test_a_custom_resource_is_an_object_like_any_other(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    created = await until_served(scratch)
    assert created["metadata"]["generation"] == 1
    changed = await client.patch(
        WIDGETS, "user-cluster-1", {"spec": {"enableControlplaneV2": True}}, scratch.namespace
    )
    assert changed["metadata"]["generation"] == 2
    written = await client.patch(
        WIDGETS, "user-cluster-1", {"status": {"ready": True}}, scratch.namespace, subresource="status"
    )
    assert written["status"] == {"ready": True}
    assert written["metadata"]["generation"] == 2
    error = await scratch.refused(
        415,
        client.patch(
            WIDGETS,
            "user-cluster-1",
            {},
            scratch.namespace,
            content_type="application/strategic-merge-patch+json",
        ),
    )
    assert error.reason == "UnsupportedMediaType"
    await client.delete(WIDGETS, "user-cluster-1", scratch.namespace)
    assert await client.list(WIDGETS, scratch.namespace) == []


@pytest.mark.usefixtures("defined")
async def test_a_version_before_the_kind_was_served_is_too_old_to_watch_from(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    await until_served(scratch)
    error = await scratch.refused(410, first_event(client, scratch))
    assert error.reason == "Expired"


async def first_event(client: KubeClient, scratch: ScratchNamespace) -> None:
    async with asyncio.timeout(PATIENCE):
        async for _ in client.watch(WIDGETS, scratch.namespace, resourceVersion="1"):
            return


async def test_a_kind_that_is_not_defined_is_not_served(scratch: ScratchNamespace) -> None:
    error = await scratch.refused(
        404, scratch.create("none.example.com/v1/nothings", {"metadata": {"name": "x"}})
    )
    assert error.code == 404
