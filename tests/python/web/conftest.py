"""Fixtures: `page` is a Chromium tab without a session, and `admin` the same tab logged in to `cluster`."""

import contextlib

import pytest

import extras
from jobs.conftest import *  # noqa: F403
from prerequisites import prepare
from web.support import Tab, login_link

# Chromium must not contact any host by itself.
FLAGS = [
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]
TIMEOUT_MS = 60_000


# Playwright keeps an event loop running in this thread, so it must end before the tests of other modules start.
@pytest.fixture(scope="module")
def browser():
    chromium = prepare("chromium")
    extras.install("playwright")
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=chromium, args=FLAGS)


@pytest.fixture
def page(browser, tmp_path):
    from playwright.sync_api import Error

    with browser.new_context(viewport={"width": 1280, "height": 800}) as context:
        context.set_default_timeout(TIMEOUT_MS)
        tab = Tab(context.new_page())
        yield tab
        # pytest keeps the directory only if the test failed. A page that is reloading itself may yield no picture.
        with contextlib.suppress(Error):
            tab.page.screenshot(path=tmp_path / "last-page.png", full_page=True, timeout=5_000)
    assert tab.violations == []


@pytest.fixture
def admin(page, cluster):
    page.log_in(login_link(cluster))
    return page
