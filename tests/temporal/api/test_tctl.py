"""The `tctl` commands of the manual. No registry has `tctl`, so the SDK sends the requests that they stand for."""

import asyncio
import json
import shlex

import pytest

from replace_etcd.temporal import replacements
from tests.support.clients.api import working
from tests.support.repository.documents import page
from tests.support.scripted.holds import waiting
from tests.support.waiting import until


def commands(user_cluster):
    """The options of each command, by its verb."""
    lines = (
        page("team/temporal-clients").replace("\\\n", "").replace("user-cluster-1", user_cluster).splitlines()
    )
    typed = [shlex.split(line)[2:] for line in lines if line.startswith("tctl workflow ")]
    return {verb: dict(zip(words[::2], words[1::2], strict=True)) for verb, *words in typed}


@pytest.mark.tier("ci")
async def test_commands_of_the_guide_start_approve_and_list_a_replacement(client, script, user_cluster):
    start, query, signal, observe, listing = commands(user_cluster).values()
    script.queue = start["--taskqueue"]

    def run_of(command):
        return replacements.handle(client, command["--workflow_id"], None)

    async def is_listed():
        return [run.id async for run in client.list_workflows(listing["--query"])] == [start["--workflow_id"]]

    async with working(client, script):
        request = json.loads(start["--input"])
        await client.start_workflow(
            start["--workflow_type"], request, id=start["--workflow_id"], task_queue=script.queue
        )
        await waiting(run_of(start))
        assert (await run_of(query).query(query["--query_type"]))["waiting_for"] == "approval"
        await run_of(signal).signal(signal["--name"], json.loads(signal["--input"]))
        assert (await asyncio.wait_for(run_of(observe).result(), 60)).approved_by == "alice"
    await until(is_listed)
