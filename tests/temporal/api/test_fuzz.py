"""Fuzzes the API from its OpenAPI description: no request causes a 500, and every response matches the description.

Schemathesis generates the requests.
"""

import asyncio

import pytest
from temporalio.client import Client

from tests.support.clients.api import Api, working
from tests.support.scripted.script import Script


@pytest.mark.tier("all")
@pytest.mark.timeout(600)
async def test_no_generated_request_causes_a_server_error(
    client: Client, api: Api, script: Script, user_cluster: str
) -> None:
    """Half of the requests that name a replacement name one that exists and waits for approval."""
    from tests.temporal.api.fuzzer import Fuzzer  # noqa: PLC0415 - no other test needs what it imports

    async with working(client, script):
        begun = await api.post("/v1/replacements", {"user_cluster": user_cluster, "require_approval": True})
        fuzzer = Fuzzer(api, begun.json()["id"])
        await asyncio.to_thread(fuzzer.run)
    assert {label for label, _ in fuzzer.tried} == {operation.label for operation in fuzzer.operations}
    assert {200, 404} <= set(fuzzer.seen), fuzzer.seen
    assert {400, 401, 422} & set(fuzzer.seen), (
        fuzzer.seen
    )  # a slow machine sends only one invalid request of each kind
