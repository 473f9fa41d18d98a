"""Watches: what they begin with, what they see through a selector, how they end."""

import asyncio
from typing import Any

from lab.kube_client import KubeClient
from tests.support.lab.scratch_namespace import PATIENCE, ScratchNamespace

Json = dict[str, Any]


async def test_watch_begins_with_the_existing_objects(scratch: ScratchNamespace, client: KubeClient) -> None:
    await scratch.create("secrets", {"metadata": {"name": "a"}})
    events = await collect(client, scratch, 1)
    assert events == [("ADDED", "a")]


async def test_a_watch_from_a_version_sees_every_change_since(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    version = await version_of_list(client, scratch)
    await scratch.create("secrets", {"metadata": {"name": "a"}})
    await client.patch("secrets", "a", {"metadata": {"labels": {"x": "1"}}}, scratch.namespace)
    await client.delete("secrets", "a", scratch.namespace)
    events = await collect(client, scratch, 3, resourceVersion=version)
    assert events == [("ADDED", "a"), ("MODIFIED", "a"), ("DELETED", "a")]


async def test_selector_turns_a_change_into_an_added_or_deleted_event(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    version = await version_of_list(client, scratch)
    await scratch.create("secrets", {"metadata": {"name": "a"}})
    for label in ("yes", "no"):
        await client.patch("secrets", "a", {"metadata": {"labels": {"x": label}}}, scratch.namespace)
    events = await collect(client, scratch, 2, resourceVersion=version, labelSelector="x=yes")
    assert events == [("ADDED", "a"), ("DELETED", "a")]


async def test_a_watch_of_one_object_sees_it_alone(scratch: ScratchNamespace, client: KubeClient) -> None:
    version = await version_of_list(client, scratch)
    await scratch.create("secrets", {"metadata": {"name": "a"}})
    await scratch.create("secrets", {"metadata": {"name": "b"}})
    events = await collect(client, scratch, 1, resourceVersion=version, fieldSelector="metadata.name=b")
    assert events == [("ADDED", "b")]


async def test_a_watch_sees_the_last_state_of_what_was_deleted(
    scratch: ScratchNamespace, client: KubeClient
) -> None:
    created = await scratch.create("secrets", {"metadata": {"name": "a"}})
    await client.delete("secrets", "a", scratch.namespace)
    version = created["metadata"]["resourceVersion"]
    async with asyncio.timeout(PATIENCE):
        async for kind, obj in client.watch("secrets", scratch.namespace, resourceVersion=version):
            assert kind == "DELETED"
            assert obj["metadata"]["uid"] == created["metadata"]["uid"]
            assert int(obj["metadata"]["resourceVersion"]) > int(version)
            break


async def test_a_watch_ends_when_its_time_is_over(scratch: ScratchNamespace, client: KubeClient) -> None:
    async with asyncio.timeout(PATIENCE):
        events = [event async for event in client.watch("secrets", scratch.namespace, timeoutSeconds="1")]
    assert events == []


async def test_initial_events_end_with_a_bookmark(scratch: ScratchNamespace, client: KubeClient) -> None:
    await scratch.create("secrets", {"metadata": {"name": "a"}})
    options = {
        "sendInitialEvents": "true",
        "resourceVersionMatch": "NotOlderThan",
        "allowWatchBookmarks": "true",
    }
    async with asyncio.timeout(PATIENCE):
        kinds = []
        async for kind, obj in client.watch("secrets", scratch.namespace, **options):
            kinds.append(kind)
            if kind == "BOOKMARK":
                assert obj["metadata"]["annotations"] == {"k8s.io/initial-events-end": "true"}
                break
    assert kinds == ["ADDED", "BOOKMARK"]


async def test_a_watch_sees_what_happens_while_it_runs(scratch: ScratchNamespace, client: KubeClient) -> None:
    watching = asyncio.create_task(collect(client, scratch, 2))
    await scratch.create("secrets", {"metadata": {"name": "a"}})
    await scratch.create("secrets", {"metadata": {"name": "b"}})
    assert await watching == [("ADDED", "a"), ("ADDED", "b")]


async def version_of_list(client: KubeClient, scratch: ScratchNamespace) -> str:
    answer = await client.request("GET", f"/api/v1/namespaces/{scratch.namespace}/secrets")
    version: str = answer["metadata"]["resourceVersion"]
    return version


async def collect(
    client: KubeClient, scratch: ScratchNamespace, count: int, **params: str
) -> list[tuple[str, str]]:
    """The first events of a watch, as (type, name)."""
    found: list[tuple[str, str]] = []
    async with asyncio.timeout(PATIENCE):
        async for kind, obj in client.watch("secrets", scratch.namespace, **params):
            found.append((kind, obj["metadata"]["name"]))
            if len(found) == count:
                break
    return found
