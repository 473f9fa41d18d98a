"""Starting a replacement through Temporal's own HTTP API, with the curl commands of docs/team/temporal-clients.md."""

import asyncio
import json
import re
from typing import Any

import pytest
from temporalio.client import Client

from lab.temporal_server import TemporalServer
from tests.support.clients.api import eventually, working
from tests.support.repository import documents
from tests.support.scripted.script import Script

GUIDE = documents.page("team/temporal-clients")


def commands(server: TemporalServer, user_cluster: str) -> list[str]:
    """The curl commands of the guide, adapted to this server and this user cluster."""
    block = re.search(r"```sh\n(curl --fail-with-body .*?)```", GUIDE, re.DOTALL)
    assert block is not None
    text = block[1].replace("http://127.0.0.1:7243", server.http).replace("user-cluster-1", user_cluster)
    return [f"curl --silent{rest}" for rest in re.split(r"^curl", text, flags=re.MULTILINE)[1:]]


async def typed(command: str) -> tuple[int, Any]:
    """Run the command in a shell, and return its result."""
    process = await asyncio.create_subprocess_shell(command, stdout=asyncio.subprocess.PIPE)
    async with asyncio.timeout(30):
        out, _ = await process.communicate()
    return process.returncode or 0, json.loads(out)


@pytest.mark.tier("ci")
@pytest.mark.needs("curl")
async def test_curl_commands_of_the_guide_start_one_replacement_and_query_its_progress(
    client: Client, server: TemporalServer, script: Script, user_cluster: str
) -> None:
    start, query = commands(server, user_cluster)
    script.queue = "replace-etcd"  # the task queue of the guide
    async with working(client, script):
        code, first = await typed(start)
        assert (code, first["started"]) == (0, True)
        assert await typed(start) == (0, first)
        code, refused = await typed(start.replace("INC-77", "INC-78"))
        assert (code, "already" in refused["message"]) == (22, True)

        async def waits() -> bool | None:
            _, answer = await typed(query)
            told = answer["queryResult"][0] if isinstance(answer.get("queryResult"), list) else answer
            return True if "waiting_for_approval" in json.dumps(told) else None

        assert await eventually(waits)
    assert script.calls == ["preflight"]
