"""The live page reports an outage only if there is one, and shows no stale state as current."""

import json
import signal

import pytest
import trio

from tests.cli.processes import agent
from tests.web.live_page import shows, with_token
from tests.web.test_work import open_page

pytestmark = [pytest.mark.long, pytest.mark.sockets]

# Record each alert, and each key that is shown undimmed after the tab has been hidden.
WATCH = """{
  window.alerts = [];
  window.current = new Set();
  let wasHidden = false;
  new MutationObserver(() => {
    wasHidden ||= document.hidden;
    if (!find("gone").hidden) alerts.push(find("gone").textContent);
    const isDimmed = (node) => getComputedStyle(node).opacity < 1;
    if (!wasHidden || [document.querySelector("main"), find("keys")].some(isDimmed)) return;
    for (const key of find("keys").querySelectorAll("dt")) current.add(key.textContent);
  }).observe(document.body, { subtree: true, childList: true, attributes: true });
}"""
HURRY = """{
  const [once, repeat] = [setTimeout, setInterval];
  window.setTimeout = (action, delay) => once(action, delay / 5);
  window.setInterval = (action, delay) => repeat(action, delay / 5);
}"""


async def until(page, condition):
    await page.value(f"""new Promise((done, fail) => {{
      setInterval(() => ({condition}) && done(), 20);
      setTimeout(fail, 30000, "the condition never holds");
    }})""")


async def test_more_tabs_work_than_the_browser_has_connections(gossip_network, browser):
    async with gossip_network.clusters("a") as (a,), open_page(browser, a) as page:
        address = await page.value("location.href")
        for _ in range(6):
            await trio.to_thread.run_sync(browser.open_tab)
            await trio.to_thread.run_sync(browser.visit, address)
            await page.shows("live", "#link")


async def test_a_tab_that_is_shown_again_catches_up(gossip_network, browser):
    async with gossip_network.clusters("a", "b") as (a, b), open_page(browser, a) as page:
        a.shared.set("deleted", b"1")
        await page.shows("deleted", "#keys")
        await page.value(WATCH)
        await trio.to_thread.run_sync(browser.open_tab)
        a.shared.delete("deleted")
        a.shared.set("new", b"1")
        await b.leave()
        await trio.to_thread.run_sync(browser.switch_to, browser.first_tab)
        await page.shows("left since", "#rows")
        await page.shows("b left", "#events")
        await until(page, "current.size")
        assert await page.value("[[...current], alerts]") == [["new"], []]


async def test_a_busy_page_does_not_blame_the_member(gossip_network, browser):
    # The response is handed over a moment after the stall, so the timers that are due come first.
    stall = """{
      const original = fetch;
      window.fetch = async (...request) => {
        await new Promise((done) => setTimeout(() => setTimeout(done, 100)));
        return original(...request);
      };
      const response = fetchJson("members");
      window.fetch = original;
      const end = performance.now() + TIMEOUT_MS + 100;
      while (performance.now() < end);
      response.then(({ local }) => [local, find("link").innerText]);
    }"""
    async with gossip_network.clusters("a") as (a,), open_page(browser, a) as page:
        assert await page.value(stall) == ["a", "live"]


async def test_a_stream_that_has_died_silently_in_a_sleep_is_replaced(gossip_network, browser):
    async with gossip_network.clusters("a") as (a,), open_page(browser, a) as page:
        await page.value(WATCH)
        await page.value("view.source.close()")
        a.shared.set("missed", b"1")
        await page.value("{ const now = Date.now; Date.now = () => now() + 3600_000; }")
        await page.shows("missed", "#keys")
        await page.shows("live", "#link")
        assert await page.value("alerts") == []


async def test_connections_that_break_together_once_are_no_outage(gossip_network, browser):
    break_all = """{
      const original = fetch;
      window.fetch = () => Promise.reject(new TypeError("the network has changed"));
      const checked = recheck();
      window.fetch = original;
      view.source.dispatchEvent(new Event("error"));
      checked.then(() => [document.body.className, find("summary").hidden]);
    }"""
    async with gossip_network.clusters("a") as (a,), open_page(browser, a) as page:
        await page.value(WATCH)
        assert await page.value(break_all) == ["stale", True]
        await page.shows("live", "#link")
        assert await page.value("alerts") == []


async def test_a_member_that_has_no_room_for_a_stream_is_not_called_silent(
    gossip_network, browser, monkeypatch
):
    async with gossip_network.clusters("a") as (a,), open_page(browser, a) as page:
        await page.value(WATCH)
        with monkeypatch.context() as patch:
            patch.setattr("trio_gossip.web._app.STREAMS_MAX", 0)
            await page.value("restart()")
            await until(page, "view.isGone && !requests.size")
        await page.shows("live", "#link")
        assert all("has not been connected" in alert for alert in await page.value("alerts"))
        assert all("503" in problem for problem in browser.problems)
        browser.problems.clear()


@pytest.mark.parametrize(
    ("error", "heard_at", "alert"),
    [
        ("TimeoutError", "performance.now()", "although the member responds"),
        ("TimeoutError", "-Infinity", "has not responded"),
        ("NetworkError", "performance.now()", "has not responded"),
    ],
)
async def test_a_timeout_does_not_make_a_member_silent_whose_events_arrive(
    gossip_network, browser, error, heard_at, alert
):
    # Requests time out too if the streams of six windows have all of the browser's connections.
    time_out = f"""{{
      fetchJson = () => Promise.reject(new DOMException("status", "{error}"));
      view.heardAt = {heard_at};
      setGone(true);
      findCause().then(() => find("gone").innerText);
    }}"""
    async with gossip_network.clusters("a") as (a,), open_page(browser, a) as page:
        assert alert in await page.value(time_out)


async def test_a_member_that_has_stopped_behind_a_hidden_tab_is_reported(browser):
    async with agent("a", "--no-control", "--http", "127.0.0.1:0") as (a, _):
        browser.visit(with_token(json.loads(a.lines[0])["http"]))
        shows(browser, "live", "#link")
        browser.value(HURRY)
        browser.open_tab()
        a.process.send_signal(signal.SIGSTOP)
        try:
            browser.switch_to(browser.first_tab)
            shows(browser, "The member has not responded", "#gone")
        finally:
            a.process.send_signal(signal.SIGCONT)
        shows(browser, "live", "#link")
