"""The page of a timeline."""

import re
from html.parser import HTMLParser

import pytest
import trio

from trio_gossip import open_member
from trio_gossip.testing import GossipNetwork
from trio_gossip.testing.kit import faults
from trio_gossip.testing.timeline import overview, sequence
from trio_gossip.testing.timeline.page import draw_page

MARKUP = '</pre><script>alert("&amp;")</script>'


class Page(HTMLParser):
    """A parsed page, with its texts, and those that need no click."""

    def __init__(self, network, title="test", error="error"):
        super().__init__()
        self.tags = []
        self.texts = []
        self.open_texts = []
        self._is_folded = False
        self.feed(draw_page(network, title, ValueError(error)))

    def handle_starttag(self, tag, attributes):
        self.tags.append((tag, dict(attributes)))

    def handle_endtag(self, tag):
        if tag in ("summary", "details"):
            self._is_folded = tag == "summary"

    def handle_data(self, data):
        self.texts.append(data)
        if not self._is_folded:
            self.open_texts.append(data)


def steps(texts):
    return [int(number) for number in re.findall(r"step (\d+)", " ".join(texts))]


def with_steps(count, seconds, fault_after):
    network = GossipNetwork()
    for step in range(count):
        network.trace.add_to_story(step * seconds, "note", "", f"step {step}")
        if step == fault_after:
            network.trace.add(step * seconds, "fault", "", "", "heal")
    return network


async def test_the_text_of_users_stays_text(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        gossip_network.note(f"{MARKUP}\nsecond line")
        await a.run_once(MARKUP, trio.sleep, 1)
    page = Page(gossip_network, MARKUP, MARKUP)
    assert "script" not in [tag for tag, _ in page.tags]
    assert page.texts.count(MARKUP) == 2, "the title and the heading"
    assert f"ValueError: {MARKUP}\n" in page.texts
    assert [text for text in page.texts if text.endswith(f"{MARKUP}\\nsecond line")]


async def test_the_page_loads_nothing_and_each_link_leads_to_a_row(gossip_network):
    async with gossip_network.clusters("a", "b"):
        gossip_network.pause("a").end()
    attributes = [attributes for _, attributes in Page(gossip_network).tags]
    assert not [found for found in attributes if "src" in found]
    links = {found["href"] for found in attributes if "href" in found}
    assert links
    assert links <= {f"#{found['id']}" for found in attributes if "id" in found}


async def test_a_message_is_drawn_without_its_payload(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, _):
        a.broadcast(b"secret")
        await gossip_network.run_for(1)
    text = " ".join(Page(gossip_network).texts)
    assert "MessageReceived" in text
    assert "secret" not in text


async def test_the_fault_of_a_host_is_on_each_of_its_processes(gossip_network):
    async def main(_name):
        async with open_member():
            await trio.sleep_forever()

    async with (
        gossip_network.programs(main, "a", "b", host="10.0.0.1"),
        gossip_network.cluster("c"),
    ):
        gossip_network.isolate("a")
    bars = [found for tag, found in Page(gossip_network).tags if found.get("class") == "CUT"]
    in_sequence = [bar for bar in bars if bar["width"] == "8"]
    assert [float(bar["x"]) // sequence.LANE_WIDTH for bar in in_sequence] == [0, 1]


async def test_overlapping_bars_have_rows_of_their_own_in_the_overview(gossip_network):
    async with gossip_network.clusters("a"):
        with gossip_network.slow(0.1):
            gossip_network.lossy(0.1).end()
        gossip_network.pause("a")
    bars = [found for tag, found in Page(gossip_network).tags if found.get("height") == "14"]
    slow, pause, lossy = (bar["y"] for bar in bars)
    assert slow == pause != lossy


async def test_the_page_opens_where_the_last_fault_begins(gossip_network):
    async with gossip_network.clusters("a"):
        for seconds in (1, 2):
            await gossip_network.run_for(seconds)
            began = gossip_network.now
            with gossip_network.pause("a"):
                await gossip_network.run_for(0.5)
    page = draw_page(gossip_network, "test", None)
    assert re.findall(r"autofocus>([\d.]+)<", page) == [f"{began:.6f}"]


def test_a_page_without_a_fault_opens_at_its_top():
    assert "autofocus>" not in draw_page(with_steps(5, 1, fault_after=None), "test", None)


async def test_the_legend_has_only_the_colours_of_the_overview(gossip_network):
    async with gossip_network.clusters("a"):
        gossip_network.pause("a")
    keys = [found for tag, found in Page(gossip_network).tags if tag == "rect" and "x" not in found]
    assert [key["class"] for key in keys] == ["FROZEN"]


@pytest.mark.parametrize(
    ("right", "next_left", "x", "label"),
    [
        (100, 500, 4, "terminate"),
        (20, 500, 24, "terminate"),
        (3, 60, 7, "termi\N{HORIZONTAL ELLIPSIS}"),
        (3, 20, 7, ""),
    ],
)
def test_a_label_crosses_neither_the_end_of_its_bar_nor_the_next_bar(right, next_left, x, label):
    assert overview._place_label("terminate", 0, right, next_left) == (x, label)


def test_the_seconds_around_a_fault_and_the_end_need_no_click():
    page = Page(with_steps(100, 1, fault_after=50))
    assert steps(page.open_texts) == [*range(47, 54), *range(96, 100)]
    assert steps(page.texts) == list(range(100))


def test_a_flood_of_lines_is_folded_even_beside_a_fault():
    shown = steps(Page(with_steps(200, 0.001, fault_after=50)).open_texts)
    assert shown == [*range(21, 81), *range(169, 200)]


def test_a_long_run_keeps_the_rows_near_its_faults_and_counts_the_others(monkeypatch):
    monkeypatch.setattr(sequence, "DRAWN_MAX", 32)
    page = Page(with_steps(100, 1, fault_after=50))
    assert steps(page.texts) == [*range(41, 61), *range(89, 100)]
    assert "41 lines until 40.000000: left out" in page.texts


def test_the_page_says_if_the_first_rows_are_not_kept(monkeypatch):
    monkeypatch.setattr(faults, "RECORDS", 10)
    assert "The first 5 lines" in " ".join(Page(with_steps(15, 1, fault_after=None)).texts)


@pytest.mark.parametrize("count", [0, 1])
def test_a_run_that_has_taken_no_time_has_a_page(count):
    assert "ValueError: error\n" in Page(with_steps(count, 0, fault_after=None)).texts
