"""Pasted as written, no example of the manual changes anything before a person has approved its plan."""

import asyncio
import json
import os
import re
import shlex

import pytest

from lab.binaries import temporal_program
from tests.support.clients.api import standing, working
from tests.support.repository.documents import CODE_BLOCK, MANUAL, page
from tests.support.scripted.holds import waiting


def commands(text, beginning):
    lines = "".join(CODE_BLOCK.findall(text)).replace("\\\n", "").splitlines()
    return [line for line in lines if line.startswith(beginning)]


def test_every_request_in_the_manual_asks_for_approval():
    blocks = "".join(block for path in MANUAL for block in CODE_BLOCK.findall(path.read_text()))
    requests = [json.loads(each) for each in re.findall(r'\{"user_cluster":[^{}]*\}', blocks)]
    assert len(requests) >= 5
    assert [each for each in requests if not each.get("require_approval")] == []


@pytest.mark.tier("ci")
@pytest.mark.parametrize(
    "path", [path for path in MANUAL if commands(path.read_text(), "temporal workflow start")]
)
async def test_temporal_cli_starts_a_run_that_waits(path, client, server, script, user_cluster, tmp_path):
    async def paste(line):
        line = re.sub("user-cluster-1|milvus", user_cluster, line).replace(
            "queue replace-etcd", f"queue {script.queue}"
        )
        environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "TEMPORAL_ADDRESS": server.address}
        process = await asyncio.create_subprocess_exec(
            temporal_program(), *shlex.split(line)[1:], env=environment
        )
        assert await asyncio.wait_for(process.wait(), 60) == 0, line

    (start,) = commands(path.read_text(), "temporal workflow start")
    run = client.get_workflow_handle(f"replace-etcd.{user_cluster}")
    async with working(client, script):
        await paste(start)
        await waiting(run)
        assert script.calls == ["preflight"]
        for line in commands(page("api"), ("temporal workflow query", "temporal workflow update")):
            await paste(line)
        assert (await asyncio.wait_for(run.result(), 60))["approved_by"] == "alice"


@pytest.mark.tier("ci")
async def test_request_to_the_http_api_starts_a_run_that_waits(api, client, script, user_cluster):
    (words,) = map(shlex.split, commands(page("api"), "curl http://127.0.0.1:8080"))
    body = json.loads(words[words.index("--data") + 1]) | {"user_cluster": user_cluster}
    async with working(client, script):
        started = await api.post(words[1].removeprefix("http://127.0.0.1:8080"), body)
        await standing(api, started.json()["id"], waiting_for="approval")
    assert script.calls == ["preflight"]
