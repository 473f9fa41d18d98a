"""A person who has only the output of `demo --team` approves the run, reads its audit, and finds it in Temporal."""

import re

import pytest
from playwright.async_api import expect
from temporalio.client import Client

from lab.demo.system import list_of_runs
from replace_etcd.models import janitor
from tests.support.clients.browser import DESKTOP, PHONE, chromium, follow, has_state, press, window
from tests.support.clients.demo import demo, interrupted_cleanly
from tests.support.repository import documents
from tests.support.waiting import until

__all__ = ["demo"]

GUIDE = documents.page("team/temporal-clients")
# In one call, because the page replaces its parts when it refreshes.
TOPS = """texts => texts.map(text => [...document.querySelectorAll("p, h2, label")]
    .find(each => each.textContent.includes(text)).getBoundingClientRect().top)"""


def printed(demo, label):
    return re.search(rf"{label}:? +(\S+)", demo.text)[1]


async def add_run_of_the_janitor(address):
    """The janitor's Schedule may not have started a run yet."""
    client = await Client.connect(address)
    await client.start_workflow(janitor.WORKFLOW_TYPE, id="a-janitor", task_queue="nobody-polls-this")

    async def is_listed():
        return (await client.count_workflows('WorkflowId = "a-janitor"')).count

    await until(is_listed)


def test_guide_links_to_the_same_list_as_the_demo():
    assert list_of_runs("http://127.0.0.1:8233") in GUIDE


@pytest.mark.tier("all")
@pytest.mark.needs("chromium")
@pytest.mark.timeout(600)
async def test_person_approves_watches_and_reads_the_audit(demo):
    await demo.start("--team", "--kubernetes", "simulated")
    await demo.until("Ctrl-C stops everything")
    async with chromium() as browser:
        page = await window(browser, PHONE)
        await follow(page, printed(demo, "Approve"), printed(demo, "token of on-call"))
        for width in (PHONE, DESKTOP):
            await page.set_viewport_size({"width": width, "height": 800})
            texts = ("requested by alertmanager", "Reason:", "The run will", "Comment for the audit")
            tops = await page.evaluate(TOPS, list(texts))
            assert tops == sorted(tops), width
        await expect(page.locator(".finding.warn")).to_have_count(0)
        await press(page, "Approve")
        await demo.until("keeps running until Ctrl-C")
        await has_state(page, "replaced")

        await page.goto(printed(demo, "Read the audit"))
        await expect(page.locator("dt:text-is('approved') + dd")).to_contain_text(
            "on-call (on the web page, name verified"
        )

        await add_run_of_the_janitor(printed(demo, "--address"))
        page = await window(browser, DESKTOP)
        await page.goto(printed(demo, "Runs in Temporal"))
        await expect(page.get_by_role("link", name="replace-etcd.user-cluster-1")).to_be_visible()
        await expect(page.get_by_role("link", name="a-janitor")).to_have_count(0)
        await page.goto(printed(demo, "Watch in Temporal"))
        await expect(page.get_by_text("Completed").first).to_be_visible()
    await interrupted_cleanly(demo, code=0)
