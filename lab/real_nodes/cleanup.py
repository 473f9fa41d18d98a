"""Deletes what a scenario has left in the API, so that one lab can serve the next scenario within seconds.

The namespace controller would wait five seconds before it begins, and then for every finalizer and grace period.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from lab.kube_client import ApiError, Json, KubeClient, path_of
from lab.observe import until

KEPT_NAMESPACES = ("default", "kube-system", "kube-public", "kube-node-lease")
CLUSTER_WIDE = (
    "admissionregistration.k8s.io/v1/validatingwebhookconfigurations",
    "admissionregistration.k8s.io/v1/mutatingwebhookconfigurations",
    "admissionregistration.k8s.io/v1/validatingadmissionpolicybindings",
    "admissionregistration.k8s.io/v1/validatingadmissionpolicies",
    "storageclasses",
)
AT_ONCE = {"gracePeriodSeconds": 0, "propagationPolicy": "Background"}


async def delete_workloads(client: KubeClient) -> None:
    """Delete all namespaces but the system's, all volumes and storage classes, and all rules of admission."""
    await asyncio.gather(*(_delete_all(client, path_of(resource)) for resource in CLUSTER_WIDE))
    collections = await _namespaced_collections(client)
    names = [item["metadata"]["name"] for item in await client.list("namespaces")]
    await asyncio.gather(
        *(_delete_namespace(client, name, collections) for name in names if name not in KEPT_NAMESPACES)
    )
    await _delete_all(client, path_of("persistentvolumes"))


async def _namespaced_collections(client: KubeClient) -> list[str]:
    """The path of every kind of object that a namespace can hold, with a place for the namespace."""
    groups = (await client.request("GET", "/apis"))["groups"]
    prefixes = ["/api/v1", *(f"/apis/{group['preferredVersion']['groupVersion']}" for group in groups)]
    served = await asyncio.gather(*(client.request("GET", prefix) for prefix in prefixes))
    return [
        f"{prefix}/namespaces/{{}}/{resource['name']}"
        for prefix, listed in zip(prefixes, served, strict=True)
        for resource in listed["resources"]
        if resource["namespaced"] and "deletecollection" in resource["verbs"]
    ]


async def _delete_namespace(client: KubeClient, name: str, collections: list[str]) -> None:
    with suppress(ApiError):  # it is terminating already
        await client.delete(
            "namespaces", name
        )  # from now on, admission lets no controller create anything in it
    await asyncio.gather(*(_delete_all(client, path.format(name)) for path in collections))

    async def finalized() -> bool:
        namespace = await client.find("namespaces", name)
        if namespace is not None:
            await _unless_changed(
                client, "PUT", path_of("namespaces", name, "", "finalize"), namespace | {"spec": {}}
            )
        return namespace is None

    await until(finalized)


async def _delete_all(client: KubeClient, path: str) -> None:
    async def empty() -> bool:
        items = (await client.request("GET", path))["items"]
        for item in items:
            if item["metadata"].get("finalizers"):
                own = f"{path}/{item['metadata']['name']}"
                await _unless_changed(
                    client, "PUT", own, item | {"metadata": item["metadata"] | {"finalizers": []}}
                )
        if items:
            await _unless_changed(client, "DELETE", path, AT_ONCE)
        return not items

    await until(empty)


async def _unless_changed(client: KubeClient, method: str, path: str, body: Json) -> None:
    """Controllers work on the same objects; the caller looks again."""
    try:
        await client.request(method, path, body=body)
    except ApiError as error:
        if error.code not in (404, 409):
            raise
