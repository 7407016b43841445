"""The live page stays true and usable while its data is large, changes, or stops coming."""

import pytest

from tests.web.live_page import TOKEN
from tests.web.test_work import MARKUP, open_page
from trio_gossip import GossipError
from trio_gossip._control.page_token import PageToken
from trio_gossip.web._app import Site
from trio_gossip.web._auth import AccessGuard

pytestmark = [pytest.mark.long, pytest.mark.sockets]

COUNT_ELEMENTS = """{
  window.built = 0;
  const create = document.createElement.bind(document);
  document.createElement = (kind) => { built += 1; return create(kind); };
}"""
SELECTED = "getSelection().toString()"


@pytest.fixture
def guards(monkeypatch):
    """Collect the outermost application of each server, so that a test can change what it does."""
    made = []

    def make(*arguments):
        made.append(AccessGuard(*arguments))
        return made[-1]

    monkeypatch.setattr("trio_gossip.web._serve.AccessGuard", make)
    return made


def button_of(name):
    return f"document.querySelector('#rows [title={name}] button')"


async def search(page, box, text):
    await page.value(f"find({box!r}).value = {text!r}")
    await page.value(f"find({box!r}).dispatchEvent(new Event('input'))")


async def select_text(page, card, text):
    await page.value(f"""{{
      const texts = document.createTreeWalker(find({card!r}), NodeFilter.SHOW_TEXT);
      let node = texts.nextNode();
      while (!node.data.includes({text!r})) node = texts.nextNode();
      const start = node.data.indexOf({text!r});
      getSelection().setBaseAndExtent(node, start, node, start + {len(text)});
    }}""")


async def wait_for_change(page, card):
    await page.value(f"""new Promise((done, fail) => {{
      const changes = {{ subtree: true, childList: true, characterData: true }};
      new MutationObserver(() => done()).observe(find({card!r}), changes);
      setTimeout(fail, 30000, "the card is never redrawn");
    }})""")


async def fail(*_):
    raise ValueError


@pytest.mark.parametrize(("plane", "card"), [("shared", "keys"), ("state", "own")])
async def test_many_keys_are_drawn_in_batches_and_each_can_be_found(
    gossip_network, browser, plane, card
):
    async with gossip_network.clusters("a") as (a,), open_page(browser, a) as page:
        await page.value(f"{button_of('a')}.click()")
        await page.value(COUNT_ELEMENTS)
        keys = getattr(a, plane)
        for number in range(400):
            keys.set(f"flag/{number:03}", b"on")
        keys.set("lag", MARKUP.encode())  # it sorts last, and is a part of all those keys
        keys.set("done", b"yes")
        await page.shows("done", f"#{card}")
        assert await page.value("built") < 10_000, "a redraw for each key builds 70,000"
        await page.shows("and 302 more", f"#more-{card}")
        first = [f"flag/{number:03}" for number in range(99)]
        assert await page.each(f"#{card} dt", "innerText") == ["done", *first]

        await search(page, f"search-{card}", "G/399")
        assert await page.each(f"#{card} dt", "innerText") == ["flag/399"]
        await page.shows("hides 401 keys", f"#more-{card}")
        await search(page, f"search-{card}", "lag")
        await page.shows(MARKUP, f"#{card}")


async def test_a_burst_of_events_builds_only_the_rows_that_are_shown(gossip_network, browser):
    burst = """for (let time = 1; time <= 5000; time += 1) {
      const data = JSON.stringify({ event: "message_received", time, sender: `m${time}`, size: 1 });
      view.source.dispatchEvent(new MessageEvent("message", { data }));
    }"""
    async with gossip_network.clusters("a") as (a,), open_page(browser, a) as page:
        await page.value(COUNT_ELEMENTS)
        await page.value(burst)
        await page.shows("m5000 sent", "#messages")
        assert await page.value("built") < 1000
        await page.shows("the last 200", "#message-log")


async def test_long_lists_and_filters_say_how_much_they_hide(gossip_network, browser):
    async def answer(question):
        return b""

    async with gossip_network.clusters("a", tags={"role": "web"}) as (a,):
        for number in range(60):
            a.answers(f"call-{number}")(answer)
            await a.ask("a", f"call-{number}")
        for number in range(110):
            a.add_cron(f"job-{number}", "@yearly", fail)
        await gossip_network.run_for(5)
        async with open_page(browser, a) as page:
            assert len(await page.each("#call-rows tr", "tagName")) == 100
            await page.shows("and 20 more", "#calls")
            await page.shows("and 10 more", "#jobs")
            await page.value("document.querySelector('#rows .tag').click()")
            await page.value("listJobs()")
            assert len(await page.each("#job-rows .state", "tagName")) == 100
            await search(page, "search-jobs", "JOB-109")
            assert await page.each("#more-jobs", "innerText") == ["the search above hides 109 jobs"]
            await page.shows("job-109", "#job-rows")
            await page.value("list()")
            assert await page.each("#rows .state", "innerText") == ["alive"]


async def test_many_failing_jobs_do_not_hide_a_failed_member(gossip_network, browser):
    # One script reports and reads, because the next poll replaces these problems.
    summarize = """{
      const jobs = Array.from({ length: 110 }, (_, at) => ({ key: `j${at}`, problem: "failing" }));
      report("jobs", jobs);
      update({ name: "b", state: "failed" });
      report("members");
      find("summary").textContent;
    }"""
    async with gossip_network.clusters("a") as (a,), open_page(browser, a) as page:
        summary = await page.value(summarize)
        assert "1 member failed: b" in summary
        assert "111 problems" in summary
        assert "and 90 more" in summary


async def test_a_request_that_times_out_reopens_only_a_silent_stream(gossip_network, browser):
    time_out = """{
      const original = fetch;
      window.fetch = () => Promise.reject(new DOMException("", "TimeoutError"));
      const checked = recheck();
      window.fetch = original;
      checked.then(() => document.body.className);
    }"""
    async with gossip_network.clusters("a") as (a,), open_page(browser, a) as page:
        await page.value("window.first = view.source, view.heardAt = Infinity")
        assert await page.value(time_out) == "stale"
        await page.shows("live", "#link")
        assert await page.value("view.source === first"), "a replay must not begin again"

        await page.value("view.heardAt = -Infinity")
        assert await page.value(time_out) == "stale"
        await page.shows("live", "#link")
        assert await page.value("view.source !== first")


async def test_a_late_list_of_members_undoes_only_earlier_events(gossip_network, browser):
    # One script does it all, because the next refresh corrects these states.
    overtake = """(async () => {
      const receive = (event, name, state) => {
        const member = { ...members.get("a"), name, state };
        handleEvent({ event, member, time: 1, why: "" });
      };
      const response = await fetchJson("members");
      receive("member_failed", "b", "failed");
      receive("member_joined", "earlier", "alive");
      await fetchJson("status"); // so that the page's coarse clock advances

      const original = fetchJson;
      fetchJson = async () => response;
      const refreshed = refresh();
      fetchJson = original;
      receive("member_failed", "c", "failed");
      receive("member_joined", "later", "alive");
      await refreshed;
      return [...members.values()].map(({ name, state }) => [name, state]);
    })()"""
    async with gossip_network.clusters("a", "b", "c") as (a, _, _), open_page(browser, a) as page:
        states = dict(await page.value(overtake))
        assert states == {"a": "alive", "b": "alive", "c": "failed", "later": "alive"}


async def test_a_history_advances_and_never_stands_under_another_name(gossip_network, browser):
    async with gossip_network.clusters("a", "b", "c") as (a, _, _), open_page(browser, a) as page:
        await page.value(f"{button_of('b')}.click()")
        await page.shows("b joined", "#why")
        await wait_for_change(page, "why")
        before_response = await page.value(f"{button_of('c')}.click(), find('why').innerText")
        assert "b joined" not in before_response
        await page.shows("c joined", "#why")


async def test_the_page_follows_the_worker_that_takes_over(gossip_network, browser, guards):
    # The two never meet, so a's stream is as silent about b's keys as that of a worker that hangs.
    async with gossip_network.cluster("a") as a, gossip_network.cluster("b") as b:
        a.shared.set("mode", b"old")
        a.shared.set("deleted", b"old")
        a.shared.set("same", b"copy me")
        b.shared.set("mode", b"new")
        b.shared.set("same", b"copy me")
        async with open_page(browser, a) as page:
            await page.shows("copy me", "#keys")
            await page.value("getSelection().selectAllChildren(find('keys').lastChild)")
            await page.value("window.first = view.source, view.heardAt = Infinity")
            guards[0]._app = Site(b, "").app
            await page.value("recheck()")
            assert await page.value("view.source === first"), "a stream that delivers is kept"

            await page.value("view.heardAt = -Infinity, recheck()")
            assert await page.value("view.source !== first")
            await page.shows("new", "#keys")
            await page.shows("mode", "#keys dt")  # the deleted key was the first
            assert await page.value(SELECTED) == "copy me"


async def test_the_page_names_a_refused_token(gossip_network, browser, guards):
    async with gossip_network.clusters("a") as (a,), open_page(browser, a) as page:
        token = guards[0]._token
        guards[0]._token = PageToken(TOKEN)
        await page.value("recheck()")
        await page.shows("refuses this page's token", "#gone")
        guards[0]._token = token
        await page.shows("live", "#link")
        assert await page.each("#gone", "hidden") == [True]
        assert all("401" in problem for problem in browser.problems)
        browser.problems.clear()


async def test_no_problems_says_whose_view_it_is(gossip_network, browser):
    async with gossip_network.clusters("a") as (a,), open_page(browser, a) as page:
        assert await page.each("#verdict", "innerText") == ["No problems seen by a"]
        await page.shows("an event loop that hangs", "#summary")


async def test_a_chosen_member_comes_into_view_and_takes_the_focus(gossip_network, browser):
    screen = {"width": 375, "height": 400, "deviceScaleFactor": 1, "mobile": True}
    browser.call("Emulation.setDeviceMetricsOverride", **screen)
    async with gossip_network.clusters("a", "b") as (a, _), open_page(browser, a) as page:
        await page.value(f"{button_of('b')}.scrollIntoView(), {button_of('b')}.focus()")
        browser.press(" ")
        await page.shows("b joined", "#why")
        assert 0 <= browser.box("#why")["top"] < screen["height"]
        browser.press(" ")  # on "Close"
        assert await page.each("#detail", "hidden") == [True]
        assert await page.value(f"document.activeElement === {button_of('b')}")


async def test_the_focus_stays_on_a_member_whose_row_moves(gossip_network, browser):
    async with gossip_network.clusters("a", "b", "c") as (a, b, _), open_page(browser, a) as page:
        await page.value(f"{button_of('c')}.focus()")
        await b.leave()
        await page.shows("left since", "#rows")
        assert await page.each("#rows button", "innerText") == ["a", "c", "b"]
        assert await page.value(f"document.activeElement === {button_of('c')}")


async def test_an_error_stays_selected_while_the_text_around_it_changes(gossip_network, browser):
    async with gossip_network.clusters("a") as (a,):
        a.answers("resize")(fail)
        a.add_every("report", 1, fail)
        await gossip_network.run_for(5)
        with pytest.raises(GossipError):
            await a.ask("a", "resize")
        async with open_page(browser, a) as page:
            for card in ("call-rows", "job-rows"):
                await page.shows("ValueError", f"#{card}")
                await select_text(page, card, "ValueError")
                await wait_for_change(page, card)
                assert await page.value(SELECTED) == "ValueError"
