"""Opens the API's pages in the system's Chromium, as a phone or as a desktop."""

import asyncio
import shutil
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext

import uvicorn
from playwright.async_api import Browser, Page, async_playwright, expect

from tests.support.clients.web_ui import NO_OTHER_HOST, WITHIN_MS
from tests.support.waiting import until

PHONE, DESKTOP = 390, 1280
HEIGHTS = {PHONE: 844, DESKTOP: 800}


@asynccontextmanager
async def chromium() -> AsyncIterator[Browser]:
    """Run the browser during the block."""
    expect.set_options(timeout=WITHIN_MS)
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(
            executable_path=shutil.which("chromium"),
            args=["--no-sandbox", NO_OTHER_HOST],
            ignore_default_args=["--disable-back-forward-cache"],  # a person's browser has that cache
        )
        try:
            yield browser
        finally:
            await browser.close()


async def window(browser: Browser, width: int, **options) -> Page:
    """A window with cookies of its own, as another person has."""
    size, is_phone = {"width": width, "height": HEIGHTS[width]}, width == PHONE
    page = await browser.new_page(viewport=size, is_mobile=is_phone, has_touch=is_phone, **options)
    page.set_default_timeout(WITHIN_MS)
    return page


async def follow(page: Page, link: str, token: str) -> None:
    """Follow a link, sign in, and arrive at that link."""
    await page.goto(link)
    await page.get_by_label("Your token").fill(token)
    await press(page, "Sign in")
    await expect(page).to_have_url(link)


async def press(page: Page, label: str) -> None:
    """Press a button, and wait for the page that it leads to."""
    async with page.expect_navigation():
        await page.get_by_role("button", name=label, exact=True).click()


async def has_state(page: Page, state: str) -> None:
    """Wait, without reloading, until a run's page shows this state."""
    await expect(page.locator("header .badge")).to_have_text(state)


async def height_of(page: Page) -> int:
    """The height of the page, which must not scroll sideways."""
    width, height = await page.evaluate("[document.documentElement.scrollWidth, document.body.scrollHeight]")
    assert width <= page.viewport_size["width"], f"{page.url} is {width} pixels wide"
    return height


@asynccontextmanager
async def listening(app) -> AsyncIterator[str]:
    """Serve an application on the loopback, and provide its URL."""
    server = uvicorn.Server(uvicorn.Config(app, lifespan="off", log_config=None, timeout_graceful_shutdown=1))
    server.capture_signals = nullcontext

    async def has_started() -> bool:
        return server.started

    with socket.create_server(("127.0.0.1", 0)) as listener:
        serving = asyncio.create_task(server.serve([listener]))
        try:
            await until(has_started)
            yield f"http://127.0.0.1:{listener.getsockname()[1]}"
        finally:
            server.should_exit = True
            await asyncio.wait_for(serving, 60)
