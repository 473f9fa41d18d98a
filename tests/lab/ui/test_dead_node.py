"""A member's local disk is lost with its node: the plan's page leads to the move, and two people carry it out."""

import re

import pytest
from playwright.async_api import expect

from lab.options import LabOptions
from replace_etcd.cli.commands.lab import ROOM_ELSEWHERE
from tests.lab.ui.incident import incident_tools
from tests.support.backends.lab import lab_backend
from tests.support.clients.browser import PHONE, chromium, follow, has_state, press, window
from tests.support.product import NAMESPACE, running_product
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("chromium"), pytest.mark.needs("alertmanager"), pytest.mark.timeout(600)]
NODE = "node-2"


@pytest.mark.tier("all")
async def test_plan_promises_no_confirmation_and_its_page_leads_to_the_move(tmp_path):
    async with running_product(lab_backend(LabOptions(**ROOM_ELSEWHERE)), tmp_path) as product:
        await product.destroy()
        await product.lab.power_off(NODE)

        async def is_not_ready():
            return not (await product.lab.status()).nodes[NODE]

        await until(is_not_ready, within=180)
        async with incident_tools(product) as incident, chromium() as browser:
            await incident.fire(NAMESPACE)
            ann, bob = await window(browser, PHONE), await window(browser, PHONE)
            await follow(ann, (await incident.notice("planned"))["link"], incident.secrets["ann"])
            await expect(ann.get_by_text(f"wait until {NODE} is Ready again")).to_be_visible()
            promise = re.compile(r"somebody confirms|confirm.node.down|confirm (it|that)")
            await expect(ann.locator("#story")).not_to_contain_text(promise)
            await press(ann, "Plan the move to a new volume")
            await has_state(ann, "waiting for approval")
            await follow(bob, ann.url, incident.secrets["bob"])
            await press(bob, "Approve")
            await has_state(bob, "waiting for its node")
            await bob.locator("summary", has_text="The machine is off").click()
            await press(bob, "Confirm: the machine is off")
            await incident.notice("replaced")
