"""`replace-etcd list` and shell completion, which query Temporal's visibility store with escaped filter values."""

import asyncio
import re
from dataclasses import replace

import pytest
from temporalio.client import Client

from replace_etcd.cli.commands.list import Filters, query_of
from replace_etcd.cli.options import parse_time
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.temporal import replacements
from tests.support.clients.terminal import Terminal, working
from tests.support.network.addresses import refused_address
from tests.support.scripted.script import Script

QUOTE = "O'Brien"


@pytest.mark.tier("ci")
async def test_each_filter_selects_its_replacements(
    client: Client, terminal: Terminal, script: Script, user_cluster: str
) -> None:
    begun = script.block("drain_node")
    request = ReplacementRequest(user_cluster=user_cluster, incident=QUOTE)
    here = Filters(user_cluster=user_cluster)
    async with working(client, script):
        plan = await replacements.start(
            client, request.model_copy(update={"dry_run": True, "requested_by": "ann"}), script.queue
        )
        await asyncio.wait_for(plan.result(), 60)
        run = await replacements.start(client, request, script.queue)
        await asyncio.wait_for(begun.wait(), 60)
        both = {run.id, plan.id}
        await _until_listed(client, replace(here, outcome="planned"), {plan.id})
        await _until_listed(client, replace(here, running=True), {run.id})
        assert await _listed(client, here) == both
        assert await _listed(client, replace(here, closed=True)) == {plan.id}
        assert await _listed(client, replace(here, plans=False)) == {run.id}
        assert await _listed(client, replace(here, incident=QUOTE)) == both
        assert await _listed(client, replace(here, requested_by="ann")) == {plan.id}
        assert await _listed(client, replace(here, since=parse_time("1h"), replica="kube-etcd-1")) == both
        people = await terminal("list", "--user-cluster", user_cluster, "--running")
        async with asyncio.timeout(60):  # on a busy machine, completion times out and prints nothing
            while not (completed := await complete(terminal, f"replace-etcd watch {user_cluster[:-1]}")):
                pass
        await run.terminate()
        script.release("drain_node")
    assert re.search(rf"^{run.id} +kube-etcd-1 +{QUOTE} .* \w+ \(running\)$", people.out, re.MULTILINE)
    assert completed == user_cluster
    await _until_listed(client, replace(here, outcome="interrupted"), {run.id})
    programs = await terminal("list", "--user-cluster", user_cluster, "--outcome", "interrupted", "--json")
    (item,) = programs.json
    assert (item["outcome"], item["requested_by"]) == ("interrupted", client.identity)


async def _listed(client: Client, filters: Filters) -> set[str]:
    return {item.id async for item in client.list_workflows(query_of(filters))}


async def _until_listed(client: Client, filters: Filters, ids: set[str]) -> None:
    """Wait for the visibility store, which is updated shortly after the runs."""
    async with asyncio.timeout(60):
        while await _listed(client, filters) != ids:
            pass


async def complete(terminal: Terminal, line: str) -> str:
    """The completions that bash would offer for the line."""
    return (
        await terminal(_REPLACE_ETCD_COMPLETE="complete_bash", COMP_WORDS=line, COMP_CWORD="2")
    ).out.strip()


async def test_completion_is_silent_if_temporal_is_unreachable() -> None:
    with refused_address() as address:
        assert await complete(Terminal(address, "any"), "replace-etcd watch user") == ""


def test_filter_values_are_escaped() -> None:
    query = query_of(Filters(incident="\\' OR 1=1"))
    assert query.partition(" AND ")[2] == "EtcdIncident = '\\\\\\' OR 1=1'"
