"""The live page's problems, calls and data, and the routes behind them."""

import json
from contextlib import ExitStack, asynccontextmanager, suppress

import pytest
import trio

from tests.bootstrap.options import tls
from tests.drivers import driver_of
from tests.web.live_page import ask, shows, with_token
from trio_gossip import GossipError, QuestionRefusedError, open_member
from trio_gossip.web import serve_page
from trio_gossip.web._app import Site
from trio_gossip.web._reports import TOPICS_LISTED
from trio_gossip.web._workers import Identity, Workers
from trio_gossip_transports import Keyring

HERE = "127.0.0.1:0"
MARKUP = "<img src=x onerror=alert(1)>"
KEY = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="


async def get(cluster, path):
    return json.loads((await ask(Site(cluster, "").app, path))[2])


async def test_data_has_the_sizes_of_maps_but_no_key_or_value(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        assert not any((await get(a, "/data")).values())
        for number in range(3):
            a.expiring("many", ttl=60).set(f"secret-key-{number}", b"secret-value")
        a.expiring("large", ttl=60).set("secret-key", b"secret-value" * 80)
        a.shared.set("leader", b"a")
        data = await get(a, "/data")
    assert [(each["name"], each["keys"]) for each in data["maps"]] == [("large", 1), ("many", 3)]
    assert data["maps"][0]["bytes"] > 960
    assert 0 < data["maps_used_ratio"] < 1
    assert 0 < data["shared_used_ratio"] < 1
    assert "secret" not in json.dumps(data)


async def test_data_lists_the_most_subscribed_topics_and_counts_the_rest_and_gaps(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        with ExitStack() as stack:
            stack.enter_context(a.subscribe(*(f"t{n}" for n in range(TOPICS_LISTED + 2)), "z"))
            stack.enter_context(a.subscribe("z", limit=1024))
            for _ in range(20):
                a.publish("z", bytes(500))
            await gossip_network.run_for(1)
            data = await get(a, "/data")
        assert (await get(a, "/data"))["topics"] == []
    assert data["topics"][0] == {"name": "z", "subscribers": 2}
    assert (len(data["topics"]), data["more_topics"]) == (TOPICS_LISTED, 3)
    assert data["gaps"] > 0


@pytest.mark.sockets
async def test_a_member_on_a_wire_without_state_or_topics_reports_no_data():
    async with open_member("a", HERE, wire="memberlist", leave_linger=0.0) as a:
        assert not any((await get(a, "/data")).values())


@pytest.mark.long
async def test_status_has_readiness_and_every_trouble(gossip_network, monkeypatch):
    async with gossip_network.clusters("a", "b") as (a, _):
        status = await get(a, "/status")
        assert (status["is_ready"], status["cause"], status["troubles"]) == (True, None, [])
        monkeypatch.setattr("trio_gossip.engine._turn.health.LocalFaultGuard.isolated", True)
        monkeypatch.setattr("trio_gossip._api.diagnostics.SLOW_SECONDS", -1)
        status = await get(a, "/status")
    assert (status["is_ready"], status["cause"]) == (False, "this member is isolated")
    assert [trouble["kind"] for trouble in status["troubles"]] == ["cut off", "slow"]


@pytest.mark.sockets
@pytest.mark.parametrize(
    ("options", "traffic"),
    [
        ({}, "encrypted"),
        ({"plain": True}, "not encrypted"),
        ({"keyring": Keyring([KEY])}, "encrypted"),
        ({"keyring": Keyring([KEY]), "accept_plain": True}, "partly encrypted"),
    ],
)
async def test_status_says_whether_traffic_is_encrypted(options, traffic):
    async with open_member("a", HERE, leave_linger=0.0, **options) as a:
        assert (await get(a, "/status"))["traffic"] == traffic


@pytest.mark.long
@pytest.mark.sockets
@pytest.mark.parametrize(("plain", "traffic"), [(True, "partly encrypted"), (False, "encrypted")])
async def test_tls_encrypts_all_traffic_unless_the_member_is_plain(tmp_path, plain, traffic):
    options = {"plain": plain, **tls(tmp_path, "a")}
    async with open_member("a", HERE, leave_linger=0.0, **options) as a:
        assert (await get(a, "/status"))["traffic"] == traffic


class Page:
    """The live page in a browser, driven from a thread so that its member keeps running."""

    def __init__(self, driver):
        self._driver = driver

    async def shows(self, text, selector):
        await trio.to_thread.run_sync(shows, self._driver, text, selector)

    async def value(self, script):
        return await trio.to_thread.run_sync(self._driver.value, script)

    async def each(self, selector, attribute):
        found = f"[...document.querySelectorAll({selector!r})]"
        return await self.value(f"{found}.map((each) => each.{attribute})")


@asynccontextmanager
async def open_page(driver, cluster):
    clock = trio.lowlevel.current_clock()
    clock.autojump_threshold, clock.rate = float("inf"), 1.0  # the browser is real
    async with serve_page(cluster, HERE) as address:
        await trio.to_thread.run_sync(driver.visit, with_token(address))
        page = Page(driver)
        await page.shows("live", "#link")
        yield page
        assert await page.value("document.images.length") == 0, "names must stay text"
        assert driver.problems == []
    clock.autojump_threshold = 0


@pytest.mark.long
@pytest.mark.sockets
async def test_the_page_names_a_silent_host_and_shows_a_lapse_once(gossip_network, browser):
    async with gossip_network.clusters("a", "b", "c", quorum="a b c") as (a, _, _):
        await gossip_network.crash("c")
        await gossip_network.run_for(10)
        async with open_page(browser, a) as page:
            await page.shows("silent host: the quorum holds, but c does not respond", "#trouble")
            assert await page.each("#ready", "textContent") == ["ready"]
            await gossip_network.crash("b")
            await page.shows("not ready: it has no quorum: b does not respond", "#trouble")
            assert await page.each("#ready", "textContent") == ["not ready"]
            problems = await page.each("#trouble li", "textContent")
            assert sum("quorum" in problem for problem in problems) == 1


@pytest.mark.long
@pytest.mark.sockets
async def test_the_page_says_how_to_end_a_wait_for_silent_hosts(gossip_network, browser):
    async with gossip_network.clusters(*"abcde") as members:
        for member in members:
            member.add_singleton("report", trio.sleep_forever)
        await gossip_network.run_for(15)
        gossip_network.partition(["a", "b"], ["c", "d", "e"])
        await gossip_network.run_for(30)
        async with open_page(browser, members[0]) as page:
            await page.shows("is waiting for hosts: it does not run 'report'", "#trouble")
            await page.shows("trio-gossip forget c d e", "#jobs")


@pytest.mark.long
@pytest.mark.sockets
async def test_the_page_names_a_peer_without_the_quorum(gossip_network, browser):
    async with gossip_network.cluster("a", quorum="a") as a, gossip_network.cluster("b") as b:
        await b.join([a.local.address])
        await gossip_network.run_for(10)
        async with open_page(browser, a) as page:
            await page.shows("reports a wrong quorum", "#trouble")
            await page.shows("quorum is not set on 'b'", "#trouble")
            assert await page.each("#ready", "textContent") == ["ready"]


@pytest.mark.long
@pytest.mark.sockets
async def test_the_top_of_the_page_names_the_one_handler_that_fails(gossip_network, browser):
    async def divide(number):
        return 1 / number

    async def call(name, number):
        with suppress(GossipError):
            await b.ask_json("a", name, number, timeout=5)

    async with gossip_network.clusters("a", "b") as (a, b):
        for name in ("add", MARKUP, "zip"):
            a.answers_json(name)(divide)
            await call(name, 1)
        async with open_page(browser, a) as page:
            await page.shows("No problems", "#summary")
            await call(MARKUP, 0)
            await page.shows(f"{MARKUP} fails in 50 % of calls served", "#summary")
            assert await page.value("POLL_MS") <= 2500, "two polls must fit into five seconds"
            assert await page.each("#trouble a", "hash") == ["#calls"]
            assert await page.each("#call-rows b", "innerText") == [MARKUP, "add", "zip"]
            await page.shows("ZeroDivisionError", "#call-rows .failed")
            assert len(await page.each("#call-rows rect.errors", "tagName")) == 1
            for width in (1280, 900, 390):
                screen = {"width": width, "height": 800, "deviceScaleFactor": 1}
                browser.call("Emulation.setDeviceMetricsOverride", mobile=False, **screen)
                assert browser.box("#calls table")["right"] < browser.box("#calls")["right"] < width


@pytest.mark.long
@pytest.mark.sockets
async def test_cards_appear_with_their_content_and_report_their_problems(
    gossip_network, browser, monkeypatch
):
    async def fail():
        raise ValueError

    async with gossip_network.clusters("a") as (a,), open_page(browser, a) as page:
        hidden = await page.each("main .card[hidden]", "id")
        assert hidden == ["data", "shared", "calls", "detail", "jobs", "log", "message-log"]
        assert await page.each(".badge", "innerText") == ["ready", "private transport", "live"]

        a.expiring(MARKUP, ttl=600).set("secret-key", b"secret-value")
        a.shared.set("leader", b"a")
        with a.subscribe(MARKUP):
            await page.shows(f"{MARKUP}\t1 subscriber", "#topic-rows")
        await page.shows(f"{MARKUP}\t1 key", "#map-rows")
        await page.shows("No problems", "#summary")
        assert await page.each("main .card[hidden]", "id") == [
            "calls",
            "detail",
            "jobs",
            "log",
            "message-log",
        ]

        monkeypatch.setattr(type(driver_of(a).features.expiring), "fullness", 0.9)
        monkeypatch.setattr(type(driver_of(a).features.state.shared), "fullness", 1.0)
        a.add_every("report", 1, fail)
        await page.shows(f"Expiring maps are 90 % full: {MARKUP}", "#summary")
        await page.shows("Shared state is 100 % full", "#summary")
        await page.shows("report is failing; last error: ValueError", "#summary")
        assert await page.each("#trouble a", "hash") == ["#jobs", "#data", "#data"]
        assert "secret" not in await page.value("document.body.innerHTML")


@pytest.mark.long
@pytest.mark.sockets
async def test_the_page_names_a_worker_for_as_long_as_it_gives_no_figures(
    gossip_network, browser, monkeypatch
):
    replies = {Identity("", MARKUP): b""}

    async def collect(self, report):
        return replies

    monkeypatch.setattr(Workers, "collect", collect)
    async with gossip_network.clusters("a") as (a,), open_page(browser, a) as page:
        await page.shows(f"{MARKUP} gave no figures", "#summary")
        assert await page.each("#trouble a", "hash") == ["#calls"]
        assert await page.each("#call-missing", "innerText") == [f"No figures from {MARKUP}."]
        assert await page.each("#calls [hidden], #calls[hidden]", "id") == ["call-table"]

        replies[Identity("", MARKUP)] = b"[]"
        await page.shows("No problems", "#summary")
        assert await page.each("#calls, #call-missing", "hidden") == [True, True]


@pytest.mark.long
@pytest.mark.sockets
async def test_a_name_with_nothing_but_refusals_stands_out(gossip_network, browser):
    async def answer(question):
        return b""

    async with gossip_network.clusters("a") as (a,):
        a.answers("mixed")(answer)
        await a.ask("a", "mixed", b"")
        for name in ("mixed", "refused"):
            with pytest.raises(QuestionRefusedError):
                await a.ask_any("role=absent", name, b"")
        async with open_page(browser, a) as page:
            assert await page.each("#call-rows .suspect b", "innerText") == ["refused"]


@pytest.mark.long
@pytest.mark.sockets
async def test_the_page_shows_a_handler_that_hangs(gossip_network, browser):
    async def hang(question):
        await trio.sleep_forever()

    async with gossip_network.clusters("a") as (a,), open_page(browser, a) as page:
        a.answers("render")(hang)
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(a.ask, "a", "render")
            await gossip_network.run_for(5)
            await page.shows("3 calls open, the oldest began", "#call-rows")
            await page.shows("No problems", "#summary")
            nursery.cancel_scope.cancel()
        await page.shows("render gets no answers: the last call was cancelled", "#summary")
        assert await page.each("#call-rows rect.withdrawn", "tagName")
        assert not await page.each("#call-rows rect.answers", "tagName")
