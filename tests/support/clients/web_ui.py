"""Drives the three pages of Temporal's Web UI that operators use, in the system's Chromium."""

import re
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from playwright.async_api import Locator, Page, async_playwright, expect

WITHIN_MS = 60_000
# Chromium contacts its vendor's hosts for updates.
NO_OTHER_HOST = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
FORM = "start-workflow?workflowId={}&taskQueue=replace-etcd&workflowType=ReplaceEtcdReplica"


class WebUi:
    """One browser window with the Web UI."""

    def __init__(self, page: Page, address: str) -> None:
        self.page = page
        self._workflows = f"{address}/namespaces/default/workflows"

    async def fill_in_the_start_form(self, workflow_id: str, data: str) -> None:
        """Fill in the form as the manual says: three fields through the URL, and the JSON typed into *Data*."""
        await self._open(FORM.format(workflow_id))
        await expect(self.page.get_by_text("Task Queue is Active")).to_be_visible()
        field = self.page.locator(".cm-content").first
        await field.click()
        await self.page.keyboard.press("Control+A")
        await self.page.keyboard.insert_text(data)
        # Leaving the field indents the JSON, which moves the button away from under the first click.
        await self.page.get_by_role("heading", name="Start Workflow").click()
        await expect(field.locator(".cm-line").nth(1)).to_be_visible()

    async def choose_a_random_id(self) -> str:
        """Press *Random UUID* in the form, and return the workflow id."""
        await self.page.get_by_role("button", name="Random UUID").click()
        field = self.page.locator("#workflowId")
        await expect(field).to_have_value(re.compile("^[0-9a-f-]{36}$"))
        return await field.input_value()

    async def answer(self, action: str, name: str, data: str = "") -> Locator:
        """Send an update or a signal from the open page of a workflow, and return the dialog."""
        await self.page.get_by_role("button", name="More Actions").click()
        await self.page.get_by_role("menuitem", name=action).click()
        dialog = self.page.locator("dialog[open]")
        await dialog.locator("button:has(input[id$=-select])").first.click()
        await dialog.get_by_role("option", name=name, exact=True).click()
        if data:
            await dialog.locator(".cm-content").first.click()
            await self.page.keyboard.insert_text(data)
            await dialog.locator(".cm-content").first.blur()  # this indents the JSON, and moves the button
            await expect(dialog.locator(".cm-line").nth(1)).to_be_visible()
        await dialog.get_by_role("button", name="Submit").click()
        return dialog

    async def start(self) -> None:
        """Press the button that starts the workflow."""
        await self.page.get_by_test_id("start-workflow-button").last.click()
        await self._see("Workflow started successfully")

    async def timeline(self, workflow_id: str, *texts: str) -> None:
        """Open the workflow's first page, and wait until it shows these words."""
        await self._open(workflow_id)
        await self._see(*texts)

    async def details(self, workflow_id: str, *texts: str) -> None:
        """Open the tab User Metadata, and wait until it shows these words."""
        await self._open(workflow_id)
        await self.page.get_by_text("User Metadata").first.click()
        markdown = self.page.frame_locator(
            "iframe"
        ).last  # each text has a frame of its own, current details the last
        for text in texts:
            await expect(markdown.get_by_text(text).first).to_be_visible()

    async def picture(self) -> bytes:
        """Take a screenshot of the window."""
        return await self.page.screenshot()

    async def _open(self, path: str) -> None:
        await self.page.goto(f"{self._workflows}/{path}", wait_until="domcontentloaded")

    async def _see(self, *texts: str) -> None:
        for text in texts:
            await expect(self.page.get_by_text(text).first).to_be_visible()


@asynccontextmanager
async def web_ui(address: str, *, height: int = 900) -> AsyncIterator[WebUi]:
    """Open a browser window that is closed at the end of the block."""
    expect.set_options(timeout=WITHIN_MS)
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(
            executable_path=shutil.which("chromium"), args=["--no-sandbox", NO_OTHER_HOST]
        )
        page = await browser.new_page(viewport={"width": 1400, "height": height})
        page.set_default_timeout(WITHIN_MS)
        yield WebUi(page, address)
        await browser.close()
