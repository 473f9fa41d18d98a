"""Takes the screenshots of the API's pages in docs/images/ from an incident in a lab; run by `make screenshots`."""

import asyncio
import tempfile
from pathlib import Path

from playwright.async_api import expect

from tests.lab.ui.incident import incident_tools
from tests.support.backends.lab import lab_backend, newer_etcd
from tests.support.clients.browser import DESKTOP, PHONE, chromium, follow, press, window
from tests.support.product import NAMESPACE, running_product

IMAGES = Path(__file__).parents[3] / "docs" / "images"


async def take(directory: Path) -> None:
    """Destroy a member, start its replacement from the alert's plan, and show what the approver sees."""
    async with running_product(lab_backend(newer_etcd()), directory) as product:
        product.environment["REPLACE_ETCD_SNAPSHOT_DIR"] = str(directory)
        await product.destroy()
        async with incident_tools(product) as incident, chromium() as browser:
            await incident.fire(NAMESPACE)
            phone, desktop = await window(browser, PHONE, color_scheme="dark"), await window(browser, DESKTOP)
            await follow(phone, (await incident.notice("planned"))["link"], incident.secrets["ann"])
            await press(phone, "Start the replacement")
            await follow(
                desktop, (await incident.notice("waiting_for_approval"))["link"], incident.secrets["bob"]
            )
            await desktop.screenshot(path=IMAGES / "page-of-a-run.png", full_page=True)
            await phone.goto(incident.api)
            await expect(phone.get_by_text("2 of 3 healthy")).to_be_visible()
            await phone.screenshot(path=IMAGES / "first-page-on-a-phone.png")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="replace-etcd-pages-") as name:
        asyncio.run(take(Path(name)))
