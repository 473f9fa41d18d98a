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
from tests.support.scripted.scripted_recovery import asked, script_recovery

CLIENTS = page("team/temporal-clients")


def commands(text, beginning, word=""):
    lines = "".join(CODE_BLOCK.findall(text)).replace("\\\n", "").splitlines()
    return [line for line in lines if line.startswith(beginning) and word in line]


def test_every_request_in_the_manual_asks_for_approval():
    blocks = "".join(block for path in MANUAL for block in CODE_BLOCK.findall(path.read_text()))
    # A recovery always waits, and has no such field.
    blocks = re.sub(".*--type RecoverEtcd.*", "", blocks.replace("\\\n", ""))
    requests = [json.loads(each) for each in re.findall(r'\{"user_cluster":[^{}]*\}', blocks)]
    assert len(requests) >= 5
    assert [each for each in requests if not each.get("require_approval")] == []


@pytest.fixture
def paste(server, script, user_cluster, tmp_path):
    async def run(line):
        line = re.sub("user-cluster-1|milvus", user_cluster, line).replace(
            "queue replace-etcd", f"queue {script.queue}"
        )
        environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "TEMPORAL_ADDRESS": server.address}
        process = await asyncio.create_subprocess_exec(
            temporal_program(), *shlex.split(line)[1:], env=environment
        )
        assert await asyncio.wait_for(process.wait(), 60) == 0, line

    return run


@pytest.mark.tier("ci")
@pytest.mark.parametrize(
    "path", [path for path in MANUAL if commands(path.read_text(), "temporal workflow start")]
)
async def test_temporal_cli_starts_a_run_that_waits(path, client, script, user_cluster, paste):
    (start,) = commands(path.read_text(), "temporal workflow start", "ReplaceEtcdReplica")
    run = client.get_workflow_handle(f"replace-etcd.{user_cluster}")
    async with working(client, script):
        await paste(start)
        await waiting(run)
        assert script.calls == ["preflight"]
        for line in commands(
            CLIENTS, ("temporal workflow query", "temporal workflow update"), "replace-etcd."
        ):
            await paste(line)
        assert (await asyncio.wait_for(run.result(), 60))["approved_by"] == "alice"


@pytest.mark.tier("ci")
async def test_request_to_the_http_api_starts_a_run_that_waits(api, client, script, user_cluster):
    (words,) = map(shlex.split, commands(page("team/api"), "curl http://127.0.0.1:8080"))
    body = json.loads(words[words.index("--data") + 1]) | {"user_cluster": user_cluster}
    async with working(client, script):
        started = await api.post(words[1].removeprefix("http://127.0.0.1:8080"), body)
        await standing(api, started.json()["id"], waiting_for="approval")
    assert script.calls == ["preflight"]


@pytest.mark.tier("ci")
async def test_temporal_cli_starts_a_recovery_that_waits(client, script, user_cluster, paste):
    script_recovery(script)
    start, query, approval = commands(CLIENTS, "temporal workflow", "recover-etcd.")
    run = client.get_workflow_handle(f"recover-etcd.{user_cluster}")
    async with working(client, script):
        await paste(start)
        assert (await asked(run, "approval")).confirm == "kube-etcd"
        assert "stop_clients" not in script.calls
        await paste(query)
        await paste(approval)
        result = await asyncio.wait_for(run.result(), 60)
    assert (result["outcome"], result["approved_by"]) == ("recovered", "alice")
