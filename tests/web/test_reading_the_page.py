"""The live page shows values, jobs and members so that an operator can read them."""

import pytest
import trio

from tests.compatibility.versions import CURRENT
from tests.web.test_page_in_an_incident import button_of, search
from tests.web.test_work import MARKUP, open_page
from trio_gossip import JobFailedError
from trio_gossip._util.attachments import attach, reference_to

pytestmark = [pytest.mark.long, pytest.mark.sockets]

# The bytes of each value, and the mark and the text that the page shows for them.
VALUES = [
    (b"db:\n  host: a\nport: 1\n", None, "db:\n  host: a\nport: 1\n"),
    (b" a    b\tc ", None, " a    b\tc "),
    (b"", "empty", None),
    (b"empty", None, "empty"),
    (b"a\0\0b", "binary", r"a\x00\x00b"),
    (b"a\rb", "binary", r"a\x0db"),
    (b"a\r\nb", None, "a\r\nb"),
    (rb"a\x00", None, r"a\x00"),
    (b"\xff\x01", "binary", r"\xff\x01"),
    (attach([b"\xff\xfe"], b"[%b]" % reference_to(0)), "with binary data", '["<2 bytes>"]'),
    (b'["<2 bytes>"]', None, '["<2 bytes>"]'),
    (b"\xc1 and more", "binary", r"\xc1 and more"),
    (MARKUP.encode(), None, MARKUP),
]


@pytest.mark.parametrize(("plane", "card"), [("shared", "keys"), ("state", "own")])
async def test_a_value_is_shown_as_it_is_stored(gossip_network, browser, plane, card):
    async with gossip_network.clusters("a") as (a,), open_page(browser, a) as page:
        await page.value(f"{button_of('a')}.click()")
        for number, (value, _, _) in enumerate(VALUES):
            getattr(a, plane).set(f"key-{number:02}", value)
        await page.shows(MARKUP, f"#{card}")
        # Unlike textContent, innerText has only the white space that the browser draws.
        marks = await page.each(f"#{card} dd", "querySelector('i')?.innerText")
        texts = await page.each(f"#{card} dd", "querySelector('code')?.innerText")
        assert list(zip(marks, texts, strict=True)) == [(mark, text) for _, mark, text in VALUES]
        assert await page.each(f"#{card} button", "innerText") == []


async def test_long_values_are_folded_and_an_unfolded_one_stays_open(gossip_network, browser):
    long = "😀 word" * 6000
    async with gossip_network.clusters("a") as (a,):
        a.shared.set_text("lines", "line\n" * 20)
        for number in range(100):
            a.shared.set_text(f"long-{number:03}", long)
        async with open_page(browser, a) as page:
            await page.shows("and 1 more", "#more-keys")
            folded = ["\n".join(["line"] * 6), *[long[:200]] * 99]
            assert await page.each("#keys .folded", "innerText") == folded

            await search(page, "search-keys", "long-007")
            await page.value("find('keys').querySelector('button').click()")
            assert await page.each("#keys code", "innerText") == [long]
            await search(page, "search-keys", "")
            await page.value("connect()")  # a new stream sends all keys again
            a.shared.set_text("long-007", f"{long} the end")
            await page.shows("the end", "#keys")
            assert len(await page.each("#keys .folded", "tagName")) == 99

            await page.value("find('keys').querySelector('[aria-expanded=true]').click()")
            assert await page.each("#keys .folded", "innerText") == folded


async def test_a_job_shows_its_timeout_and_marks_an_error_that_is_cut(gossip_network, browser):
    async def complain():
        raise ValueError("word " * 100)

    async with gossip_network.clusters("a") as (a,):
        a.add_cron("slow", "@yearly", trio.sleep_forever, timeout=2)
        a.add_cron("wordy", "@yearly", complain)
        await gossip_network.run_for(1)
        for key in ("slow", "wordy"):
            with pytest.raises(JobFailedError):
                await a.trigger_job(key)
        async with open_page(browser, a) as page:
            await page.shows("timed out after 2.00 s", "#trouble")
            await page.shows("last error: ValueError", "#trouble")
            await page.shows("word wo...", "#job-rows")
            await search(page, "search-jobs", "timed out")
            assert await page.each("#job-rows .failed td:first-child", "innerText") == ["slow"]


async def test_a_click_on_a_tag_shows_the_jobs_of_its_members(gossip_network, browser):
    async with (
        gossip_network.cluster("a", tags={"zone": "A"}) as a,
        gossip_network.cluster("b", tags={"zone": "AB"}, join=["a"]) as b,
    ):
        for member, key in [(a, "both"), (b, "both"), (a, "of-a"), (b, "of-b")]:
            member.add_singleton(key, trio.sleep_forever)
        await gossip_network.run_for(10)
        async with open_page(browser, a) as page:
            for keys in (["both", "of-a"], ["both", "of-a", "of-b"]):  # the second click undoes it
                await page.value("document.querySelector('#rows .tag').click()")
                assert await page.each("#job-rows .alive td:first-child", "innerText") == keys


async def test_on_a_phone_a_card_has_the_hidden_columns_and_escape_closes_it(
    gossip_network, browser
):
    screen = {"width": 390, "height": 800, "deviceScaleFactor": 1, "mobile": True}
    browser.call("Emulation.setDeviceMetricsOverride", **screen)
    async with gossip_network.clusters("a", "b") as (a, b), open_page(browser, a) as page:
        assert browser.box("#rows button")["height"] >= 32
        await page.value(f"{button_of('b')}.click()")
        facts = await page.each("#facts dd", "innerText")
        assert facts[:3] == ["alive", str(b.local.address), CURRENT]
        await b.leave()
        await page.shows("left", "#facts")
        await page.shows("1\nmember active", "#middle")
        browser.press("Escape")
        assert await page.each("#detail", "hidden") == [True]
        assert await page.value(f"document.activeElement === {button_of('b')}")


async def test_a_card_keeps_the_version_after_an_event_and_tells_of_a_forget(
    gossip_network, browser
):
    async with gossip_network.clusters("a", "b") as (a, b), open_page(browser, a) as page:
        await page.value("recheck = () => {}")  # the slow poll would mend both in the end
        await page.value(f"{button_of('b')}.click()")
        await b.leave()
        await page.shows("left", "#facts")
        assert CURRENT in await page.each("#facts dd", "innerText")
        await a.forget("b")
        await page.shows("forgotten", "#facts")
        assert await page.each("#rows button", "innerText") == ["a"]
        browser.press("Escape")
        assert await page.value("document.activeElement.id") == "members"


async def test_a_phone_shows_a_hanging_run_a_lost_singleton_and_a_way_to_the_keys(
    gossip_network, browser
):
    runs = []

    async def hangs_the_second_time():
        runs.append(1)
        if len(runs) > 1:
            await trio.sleep_forever()

    screen = {"width": 390, "height": 800, "deviceScaleFactor": 1, "mobile": True}
    browser.call("Emulation.setDeviceMetricsOverride", **screen)
    async with gossip_network.clusters("a", "b", "worker") as (a, b, worker):
        b.add_every("sync", 5, hangs_the_second_time)
        worker.add_singleton(MARKUP, trio.sleep_forever)
        for number in range(12):
            a.add_cron(f"yearly-{number}", "@yearly", trio.lowlevel.checkpoint)
        a.shared.set("mode", b"on")
        await gossip_network.run_for(10)
        await gossip_network.crash("worker")
        await gossip_network.run_for(40)
        await a.forget("worker")
        async with open_page(browser, a) as page:
            await page.shows("sync is overdue; still running on b since", "#trouble")
            await page.shows(f"{MARKUP} has lost its last member, worker", "#trouble")
            states = await page.each("#job-rows .state", "innerText")
            assert states[:3] == ["running, overdue", "unoffered", "scheduled"]
            await page.shows("previous run: succeeded", "#job-rows")

            await page.shows("mode", "#keys")
            assert browser.box("#shared")["top"] > screen["height"]
            browser.click("nav [href='#shared']")
            assert browser.box("nav")["bottom"] <= browser.box("#shared")["top"] < screen["height"]

            await search(page, "search-jobs", "every 5 s")
            assert await page.each("#job-rows .state", "innerText") == ["running, overdue"]

            alone = "report('jobs', view.jobs.filter((job) => job.last_member))"
            verdict = await page.value(f"{alone}, find('verdict').innerText")
            assert verdict == "Not everything could be checked on a"


async def test_the_age_of_a_leave_advances_without_a_response(gossip_network, browser):
    async with gossip_network.clusters("a", "b") as (a, b), open_page(browser, a) as page:
        await b.leave()
        await page.shows("left since", "#rows")
        await page.value("refresh = async () => {}, show = () => {}")
        await page.value("members.get('b').since = Date.now() / 1000 - 600")
        await page.shows("10 min ago", "#rows")
