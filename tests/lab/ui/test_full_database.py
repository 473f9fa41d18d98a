"""From a real Alertmanager to a healthy etcd and its audit: on phones, with only the chart's permissions.

With `-o tmp_path_retention_policy=all`, the picture of each page stays in the test's folder.
"""

import pytest
from playwright.async_api import expect

from lab.fixture.names import NAMESPACE
from replace_etcd.models.notice import Notice, paragraphs
from replace_etcd.temporal.replacements import has_worker
from tests.lab.ui.incident import incident_tools
from tests.support.backends.lab import connected_to
from tests.support.clients.browser import PHONE, chromium, follow, has_state, height_of, press, window
from tests.support.product import running_product, until
from tests.support.recoveries.recovery import read, write
from tests.support.recoveries.repairs import FIRST, LAST, QUOTA, Troubles
from tests.support.rights.installations import chart
from tests.support.rights.worker_account import identity

pytestmark = [
    pytest.mark.tier("all"),
    pytest.mark.needs("namespaces", "kubernetes", "helm", "chromium", "alertmanager"),
    pytest.mark.timeout(900),
]
ALERT = {"alertname": "etcdDatabaseQuotaLowSpace", "job": "kube-etcd", "pod": FIRST}


async def test_alert_of_a_full_database_leads_to_its_repair(tmp_path):
    permissions = chart("recovery=true")
    async with (
        identity("real", tmp_path, whole_node=False, manifests=permissions, pod_management="Parallel") as who,
        running_product(connected_to(who.lab), tmp_path) as product,
    ):
        product.environment |= {
            "KUBECONFIG": str(who.kubeconfig),
            "REPLACE_ETCD_NAMESPACES": NAMESPACE,
            "REPLACE_ETCD_SNAPSHOT_DIR": str(tmp_path),
            "REPLACE_ETCD_REQUIRE_APPROVAL": "true",
            "REPLACE_ETCD_ONLY_VERIFIED_APPROVALS": "true",
        }
        troubles = Troubles(product)
        # As in most charts, the pods stay Ready during an alarm.
        probe = (await troubles.container())["readinessProbe"]
        await troubles.lower_quota(
            readinessProbe=probe | {"httpGet": probe["httpGet"] | {"path": "/metrics"}}
        )
        await write(product, FIRST, "before")
        await troubles.fill("/registry/events/$i", 100_000)
        async with incident_tools(product) as incident, chromium() as browser:
            await until(lambda: has_worker(product.client, "replace-etcd"))
            ann, bob = await window(browser, PHONE), await window(browser, PHONE)
            await start_from_alert(ann, incident, tmp_path)
            await approve(bob, incident, tmp_path)
            await read_result(ann, incident, tmp_path)
        await write(product, FIRST, "after")
        assert (await read(product, LAST))[1] == {"before", "after"}


async def shows(page, words, picture):
    await expect(page.get_by_text(words).first).to_be_visible()
    await height_of(page)
    cut_off = "tables => tables.filter(table => table.scrollWidth > table.parentElement.clientWidth).length"
    assert await page.locator("table").evaluate_all(cut_off) == 0
    await page.screenshot(path=picture.with_suffix(".png"), full_page=True)


async def start_from_alert(page, incident, folder):
    await follow(page, f"{incident.api}/", incident.secrets["ann"])
    await shows(page, "etcd refuses writes", folder / "1-before")

    await incident.fire(NAMESPACE, "etcd cluster database is running full.", **ALERT)
    notice = Notice.model_validate(await incident.notice("refused"))
    incident.notices.clear()
    text = paragraphs(notice)
    assert text.startswith(f"{NAMESPACE}: etcd refuses writes")
    assert (text.count("Next:"), "failed replica" in text) == (1, False), text
    await page.reload()
    await shows(page, "Not healthy: 1 of 1", folder / "2-first-page")
    await page.get_by_role("link", name=f"{NAMESPACE}/kube-etcd").click()  # its runs, with the alert's plan
    await expect(page.locator(".rows .badge")).to_have_text(["needed a repair"])

    await page.goto(notice.link)
    await has_state(page, "needs a repair")
    await shows(page, notice.commands[0], folder / "3-alert")
    await press(page, "Plan the repair")
    await has_state(page, "waiting for approval")
    await expect(page.get_by_role("button", name="Approve")).to_be_disabled()


async def approve(page, incident, folder):
    asked = await incident.notice("waiting_for_approval")
    assert asked["needs_token"] == ["approve"]
    await follow(page, asked["link"], incident.secrets["bob"])
    await shows(page, "raise the quota", folder / "4-approval")
    await expect(page.locator(".members .badge")).to_have_text(["refuses writes"] * 3)
    await page.get_by_label("type the name").fill(await page.locator("label b").inner_text())
    await press(page, "Approve")


async def read_result(page, incident, folder):
    await incident.notice("recovered")
    await shows(page, "Ended", folder / "5-result")
    await page.get_by_role("link", name="Audit and timeline").click()
    await expect(page.locator("dt:text-is('requested') + dd")).to_contain_text("ann (name verified")
    await expect(page.locator("dt:text-is('approved') + dd")).to_contain_text("bob (on the web page")
    await expect(page.locator("main")).to_contain_text(f"--quota-backend-bytes={2 * QUOTA}")
    await expect(page.locator("main")).to_contain_text(str(folder))  # the snapshot
    await expect(page.get_by_role("heading", level=1)).to_have_text(f"the repair of {NAMESPACE}")
    await shows(page, ALERT["alertname"], folder / "6-audit")
    await page.get_by_role("link", name="Now", exact=True).click()
    await shows(page, "Nothing waits for a person", folder / "7-after")
    await expect(page.locator("#health")).to_contain_text("Healthy: 1 of 1")
