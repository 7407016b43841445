"""One browser for all tests of the live page."""

from contextlib import closing

import pytest

from tests.needs import need
from tests.testing.page.browser import Browser
from tests.web.live_page import PROGRAM


@pytest.fixture(scope="session")
def shared_browser(tmp_path_factory):
    need("Chromium")
    with closing(Browser(PROGRAM, tmp_path_factory.mktemp("profile"))) as started:
        yield started


@pytest.fixture
def browser(shared_browser):
    """Provide the browser with one blank tab. It is reused, because a new one costs a process."""
    yield shared_browser
    if len(tabs_of(shared_browser)) > 1:
        replace_tabs(shared_browser)
    shared_browser.visit("about:blank")
    shared_browser.call("Emulation.clearDeviceMetricsOverride")
    shared_browser.call("Emulation.setTimezoneOverride", timezoneId="")
    shared_browser.call("Network.clearBrowserCookies")
    shared_browser.problems.clear()
    shared_browser.requests.clear()


def tabs_of(browser):
    targets = browser.call("Target.getTargets")["targetInfos"]
    return {each["targetId"] for each in targets if each["type"] == "page"}


def replace_tabs(browser):
    used = tabs_of(browser)
    browser.open_tab()
    for tab in used:
        browser.call("Target.closeTarget", targetId=tab)
    while used & tabs_of(browser):
        pass  # a tab that is still closing may report problems
    (browser.first_tab,) = tabs_of(browser)
