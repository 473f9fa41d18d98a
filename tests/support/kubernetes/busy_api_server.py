"""Makes the API server reject the requests of one user as too many."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import aiohttp

from lab.kube_client import KubeClient

FLOW = "flowcontrol.apiserver.k8s.io/v1"


@asynccontextmanager
async def too_busy_for(client: KubeClient, name: str, user: str) -> AsyncIterator[None]:
    """During the block, API Priority and Fairness has no free seat for the user.

    A priority level without seats still runs one request at a time, so a request with an endless body takes that
    place.
    """
    level = {"nominalConcurrencyShares": 0, "lendablePercent": 0, "borrowingLimitPercent": 0}
    limited = {"type": "Limited", "limited": level | {"limitResponse": {"type": "Reject"}}}
    levels, schemas = f"{FLOW}/prioritylevelconfigurations", f"{FLOW}/flowschemas"
    everything = {"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"]}
    rule = {
        "subjects": [
            {"kind": "User", "user": {"name": user}}
        ],  # matches a service account by its full name, too
        "resourceRules": [everything | {"clusterScope": True}],
    }
    schema = {"priorityLevelConfiguration": {"name": name}, "matchingPrecedence": 2, "rules": [rule]}
    await client.create(levels, {"metadata": {"name": name}, "spec": limited})
    made = await client.create(schemas, {"metadata": {"name": name}, "spec": schema})
    await _until_classified(client, user, made["metadata"]["uid"])
    sitting = asyncio.create_task(_sit(client, user))
    try:
        yield
    finally:
        sitting.cancel()
        await client.delete(schemas, name)
        await client.delete(levels, name)


async def _until_classified(client: KubeClient, user: str, schema: str) -> None:
    """Wait until the server assigns the user's requests to the new priority level, which each response names."""
    async with asyncio.timeout(30):
        while True:
            url, headers = f"{client.server}/api/v1/namespaces/default/pods", {"Impersonate-User": user}
            async with client.session.get(url, headers=headers) as answer:
                if answer.headers.get("X-Kubernetes-PF-FlowSchema-UID") == schema:
                    return
            await asyncio.sleep(0.05)


async def _sit(client: KubeClient, user: str) -> None:
    """Occupy the only seat with a request that every user may send.

    Repeat it when the server ends it after a minute.
    """
    headers = {"Impersonate-User": user, "Content-Type": "application/json"}
    url = f"{client.server}/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"

    async def endless() -> AsyncIterator[bytes]:
        yield b"{"
        await asyncio.Event().wait()

    while True:
        with suppress(aiohttp.ClientError, TimeoutError):
            async with client.session.post(url, data=endless(), headers=headers):
                pass
        await asyncio.sleep(0.05)
