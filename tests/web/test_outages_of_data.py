"""The live page reports payloads that never fit, and a publisher that cannot be read."""

import pytest
import trio

from tests.api.typed.backends import get as result_of
from tests.web.live_page import ask
from tests.web.test_work import MARKUP, get, open_page
from trio_gossip import AnswerError, Call, Topic
from trio_gossip._api.status import read_status
from trio_gossip.metrics import TOPIC_SERIES_MAX
from trio_gossip.web._app import Site
from trio_gossip.web._reports import TOPICS_LISTED

pytestmark = pytest.mark.long

MANY = [f"{number:03}" for number in range(TOPICS_LISTED + 1)]


@pytest.mark.sockets
async def test_the_page_names_a_call_and_a_topic_that_never_fit(gossip_network, browser):
    async with gossip_network.clusters("a", "b") as (a, b):
        b.answers_json("echo")(result_of)
        with a.subscribe(*MANY), a.subscribe(Topic(MARKUP, int), gaps=True) as messages:
            for _ in range(8):
                await trio.sleep(5)
                b.publish(MARKUP, b"[]")
                await anext(messages)
            with pytest.raises(AnswerError):
                await a.ask("b", Call("echo", str, int), "text")
            async with open_page(browser, a) as page:
                await page.shows(f"{MARKUP} keeps missing messages: those from b", "#trouble")
                await page.shows("calls made; last error: response does not fit", "#trouble")


@pytest.mark.sockets
async def test_topics_fail_until_a_blocked_publisher_is_read_again(gossip_network, browser):
    async with gossip_network.clusters("a", "b") as (a, _):
        firewall = gossip_network.firewall(datagrams=True, target="b")
        with a.subscribe(*MANY):
            await trio.sleep(45)
            _, _, metrics = await ask(Site(a, "").app, "/metrics")
            assert metrics.count("topic_failing{") == TOPIC_SERIES_MAX
            async with open_page(browser, a) as page:
                await page.shows("keep missing messages: b cannot be read over TCP", "#trouble")
                await page.shows(f"{len(MANY)} topics are failing", "#trouble")
            firewall.end()
            await trio.sleep(15)
            assert (await get(a, "/data"))["failing_topics"] == 0


async def test_a_member_that_has_left_reports_no_failing_topic_until_it_rejoins(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as (a, _, c):
        with a.subscribe("news"):
            await trio.sleep(3)
            await a.leave()
            await gossip_network.restart("b", join="c")
            await trio.sleep(60)
            assert read_status(a).failing_topics == []

            await a.join([c.local.address])
            assert read_status(a).failing_topics == []
            gossip_network.firewall(datagrams=True, target="b")
            await trio.sleep(120)
            assert read_status(a).failing_topics == [("news", "unreachable", "b")]


@pytest.mark.parametrize("names", ["ab", "abc"])
@pytest.mark.parametrize("fault", ["crash", "isolate"])
async def test_a_lost_publisher_makes_no_topic_fail(gossip_network, names, fault):
    async with gossip_network.clusters(*names) as (a, *_):
        with a.subscribe("news"):
            await trio.sleep(5)
            for name in names[1:]:
                await result_of(getattr(gossip_network, fault)(name))
            for _ in range(150):
                await trio.sleep(2)
                assert read_status(a).failing_topics == []
