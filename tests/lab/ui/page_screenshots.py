"""Takes the screenshots of the API's pages in docs/images/ from an incident in a lab; run by `make screenshots`."""

import asyncio
import tempfile
from pathlib import Path

from playwright.async_api import expect

from lab.options import LabOptions
from tests.lab.ui.incident import incident_tools
from tests.support.backends.lab import lab_backend
from tests.support.clients.browser import DESKTOP, PHONE, chromium, follow, has_state, press, window
from tests.support.product import NAMESPACE, running_product
from tests.support.repository.pictures import save


async def down_to(page, selector):
    """Take a page down to the end of an element. The footer stays out, because its version changes at the release."""
    bottom = await page.locator(selector).evaluate("each => each.getBoundingClientRect().bottom + scrollY")
    clip = {"x": 0, "y": 0, "width": page.viewport_size["width"], "height": bottom + 10}
    return await page.screenshot(full_page=True, clip=clip)


async def take(directory: Path) -> None:
    """Destroy a member, start its replacement from the alert's plan, and show what the approver sees, and the audit."""
    async with running_product(lab_backend(LabOptions()), directory) as product:
        product.environment["REPLACE_ETCD_SNAPSHOT_DIR"] = str(directory)
        product.environment["REPLACE_ETCD_API_WEB_UI_URL"] = product.temporal.ui
        await product.destroy()
        async with incident_tools(product) as incident, chromium() as browser:
            await incident.fire(NAMESPACE)
            phone, desktop = await window(browser, PHONE, color_scheme="dark"), await window(browser, DESKTOP)
            await follow(phone, (await incident.notice("planned"))["link"], incident.secrets["ann"])
            await press(phone, "Start the replacement")
            await follow(
                desktop, (await incident.notice("waiting_for_approval"))["link"], incident.secrets["bob"]
            )
            await has_state(desktop, "waiting for approval")
            save("page-of-a-run.png", await down_to(desktop, "main"))
            await phone.goto(incident.api)
            await expect(phone.get_by_text("2 of 3 healthy")).to_be_visible()
            save("first-page-on-a-phone.png", await down_to(phone, "main"))
            await press(desktop, "Approve")
            await incident.notice("replaced")
            await has_state(desktop, "replaced")
            await desktop.get_by_role("link", name="Audit and timeline").click()
            save("post-mortem.png", await down_to(desktop, "section:has(svg)"))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="replace-etcd-pages-") as name:
        asyncio.run(take(Path(name)))
