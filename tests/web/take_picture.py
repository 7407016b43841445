"""Write the manual's picture of the live page. pytest runs this file only if it is named."""

import random
from contextlib import AsyncExitStack, suppress
from types import SimpleNamespace

import pytest
import trio

from tests.project.files import ROOT
from tests.web.live_page import with_token
from tests.web.test_work import HERE, KEY, Page
from trio_gossip import GossipError
from trio_gossip._runtime.wall_clock import VIRTUAL_WALL
from trio_gossip.web import serve_page
from trio_gossip_transports import Keyring

pytestmark = [pytest.mark.long, pytest.mark.sockets]

PICTURE = ROOT / "docs/operate/live_page.png"
ZONES = {"web-1": "a", "web-2": "b", "web-3": "a", "worker-1": "b", "worker-2": "a"}
SCREEN = {"width": 1304, "deviceScaleFactor": 1, "mobile": False}
SET_CLOCK = """{
  const [Real, offset] = [Date, %f - Date.now()];
  Date = class extends Real {
    constructor(...given) { super(...(given.length ? given : [Real.now() + offset])); }
    static now() { return Real.now() + offset; }
  };
}"""


def wall():
    return VIRTUAL_WALL + trio.current_time()


def start_shop(nursery, members):
    """Give the members data, jobs and calls, of which one begins to fail after three minutes."""
    chance, fails_from = random.Random(3), trio.current_time() + 190
    web = members["web-1"]

    async def keep_calling(caller, callee, name, rate, seconds, failing=0):
        @members[callee].answers(name)
        async def answer(question):
            await trio.sleep(seconds * chance.uniform(0.5, 1.6))
            if trio.current_time() > fails_from and chance.random() < failing:
                raise ValueError
            return b""

        while True:
            await trio.sleep(chance.expovariate(rate))
            with suppress(GossipError):
                await members[caller].ask(callee, name)

    nursery.start_soon(keep_calling, "web-2", "web-1", "resize-image", 1.4, 0.09, 0.4)
    nursery.start_soon(keep_calling, "web-3", "web-1", "get-cart", 2.6, 0.014)
    nursery.start_soon(keep_calling, "web-1", "worker-1", "send-mail", 0.9, 0.2)
    for name in ("worker-1", "worker-2"):
        members[name].add_cron("nightly-report", "0 3 * * *", trio.sleep, 1)
        members[name].add_every("sync-prices", 30, trio.sleep, 0.42)
    for name, count in [("sessions", 420), ("revoked-tokens", 37)]:
        for number in range(count):
            web.expiring(name, ttl=3600).set(f"k{number}", b"x" * 100)
    web.shared.set_text("beta", "true")
    web.shared.set_text("limits", "upload:\n  megabytes: 20\n  per_minute: 60")


async def photograph(browser, address):
    browser.call("Page.addScriptToEvaluateOnNewDocument", source=SET_CLOCK % (wall() * 1000))
    browser.call("Emulation.setScrollbarsHidden", hidden=True)
    browser.call("Emulation.setDeviceMetricsOverride", height=900, **SCREEN)
    await trio.to_thread.run_sync(browser.visit, with_token(address))
    page = Page(browser)
    await page.shows("1 problem", "#verdict")
    await page.shows("live", "#link")
    await page.shows("limits", "#keys")
    height = await page.value("Math.ceil(document.body.getBoundingClientRect().height)")
    browser.call("Emulation.setDeviceMetricsOverride", height=height, **SCREEN)
    await page.value(
        "new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))"
    )
    return await trio.to_thread.run_sync(browser.screenshot)


async def test_take_the_picture(gossip_network, browser, monkeypatch):
    monkeypatch.setattr("trio_gossip.web._app.time", SimpleNamespace(time=wall))
    clock = trio.lowlevel.current_clock()
    async with AsyncExitStack() as stack:
        members = {}
        for name, zone in ZONES.items():
            options = {"cluster": "shop", "tags": {"role": name[:-2], "zone": zone}}
            opening = gossip_network.cluster(
                name, join=list(members)[:1], keyring=Keyring([KEY]), **options
            )
            members[name] = await stack.enter_async_context(opening)
            if name == "web-1":  # at once, so that the page lists the others' joins
                address = await stack.enter_async_context(serve_page(members[name], HERE))
        stack.enter_context(members["web-1"].subscribe("orders", "prices"))
        stack.enter_context(members["web-1"].subscribe("orders"))
        async with trio.open_nursery() as nursery:
            start_shop(nursery, members)
            await trio.sleep(298)
            clock.autojump_threshold, clock.rate = float("inf"), 1.0  # the browser is real
            PICTURE.write_bytes(await photograph(browser, address))
            nursery.cancel_scope.cancel()
        clock.autojump_threshold = 0
    assert browser.problems == []
