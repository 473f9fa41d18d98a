"""The Web UI reads like the runbook, and starts a replacement with the JSON of docs/team/temporal-clients.md."""

import asyncio
import json
import re

import pytest
from playwright.async_api import expect
from temporalio.client import Client

from lab.temporal_server import TemporalServer
from replace_etcd.models.plan import DrainedPod
from replace_etcd.models.steps import PreflightResult
from replace_etcd.temporal import replacements
from replace_etcd.temporal.encryption import Encryption, data_converter
from tests.support.clients.terminal import Terminal, client, script, user_cluster, working
from tests.support.clients.web_ui import web_ui
from tests.support.repository import documents
from tests.support.scripted.script import PLAN, Script
from tests.support.waiting import until

__all__ = ["client", "script", "user_cluster"]

GUIDE = documents.page("team/temporal-clients")
ID = "replace-etcd.user-cluster-1"
DRAINED = [
    DrainedPod(namespace="kube-system", name=f"dns-{number}", uid=f"{number}", evict=True)
    for number in range(3)
]


@pytest.mark.tier("ci")
@pytest.mark.needs("chromium")
@pytest.mark.timeout(600)
async def test_replacement_is_started_from_the_form_and_shown_to_its_end(
    server: TemporalServer, client: Client, script: Script
) -> None:
    found = re.search(r"--input '(\{[^']*\"failed_replica\"[^']*\})'", GUIDE)
    assert found is not None
    asked = json.loads(found[1]) | {"require_approval": True}
    script.queue = "replace-etcd"  # as the form of the docs says
    plan = PLAN.model_copy(update={"drained": DRAINED, "actions": ["cordon node node-2"]})
    script.answers["preflight"] = PreflightResult(plan=plan)
    async with (
        working(client, script),
        web_ui(server.ui, height=3000) as ui,
    ):  # only visible rows are rendered
        await ui.fill_in_the_start_form(ID, json.dumps(asked))
        await ui.start()
        await ui.timeline(ID, "preflight for kube-etcd-1 of user-cluster-1", "waits for: approve or decline")
        await ui.details(
            ID,
            "kube-etcd-1 of user-cluster-1",
            "Waits for approval",
            "replace-etcd approve user-cluster-1",
            "--name approve --input",
            "cordon node node-2",
            "The drain evicts: kube-system/dns-0, kube-system/dns-1, kube-system/dns-2",
            "2 of 3",
        )
        run = replacements.handle(client, ID, None)
        await run.execute_update("approve", {"approver": "alice"})
        assert (await asyncio.wait_for(run.result(), 120)).approved_by == "alice"
        await ui.timeline(ID, "drain node-2: 3 pods to evict", "remove member b1 (kube-etcd-1)")
        await ui.details(ID, "kube-etcd-1 of user-cluster-1: replaced", "✔ cordon node-2")


@pytest.mark.tier("all")
@pytest.mark.needs("chromium")
@pytest.mark.timeout(600)
async def test_run_with_a_random_id_is_found_and_answered_in_the_web_ui(server, client, script, user_cluster):
    script.queue = "replace-etcd"
    as_deployed = Client(
        **client.config() | {"data_converter": data_converter(Encryption(None), encrypts=False)}
    )
    async with working(as_deployed, script), web_ui(server.ui, height=1400) as ui:
        await ui.fill_in_the_start_form(
            "", json.dumps({"user_cluster": user_cluster, "require_approval": True})
        )
        run = replacements.handle(client, await ui.choose_a_random_id(), None)
        await ui.start()
        await ui.details(run.id, "More Actions, then Send an Update or Send a Signal", '{"approver": "YOU"}')
        status = await Terminal(server.address, script.queue)("status", user_cluster, "--json")
        assert status.json["workflow_id"] == run.id

        dialog = await ui.answer("Send an Update", "approve")
        await expect(dialog).to_contain_text('send data such as {"approver": "YOU"}; approver: is missing')
        await expect(dialog).not_to_contain_text(".py")
        await dialog.get_by_role("button", name="Cancel").last.click()

        await ui.answer("Send a Signal", "approve", '{"user": "ann"}')

        async def is_rejected():
            return (await run.query("progress"))["rejected_signal"]

        await until(is_rejected)
        await ui.details(run.id, "Not accepted:", "user: is not a known field", "Waits for approval")
        await ui.answer("Send a Signal", "approve", '{"approver": "ann"}')
        assert (await asyncio.wait_for(run.result(), 120)).approved_by == "ann"
