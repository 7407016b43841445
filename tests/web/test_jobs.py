"""Jobs in a member's HTTP API, metrics and status page, and the liveness probe."""

import asyncio
import json
import re
import threading
import urllib.request
from functools import partial
from urllib.error import HTTPError

import pytest
import trio
from prometheus_client import generate_latest

from tests.api.scraping import registered, samples
from tests.web.live_page import ask, shows, with_token
from trio_gossip import JobFailedError, open_member
from trio_gossip.web import serve_page
from trio_gossip.web._app import Site

HERE = "127.0.0.1:0"
MARKUP = '<img src=x onerror="alert(1)">'


async def with_a_job_in_each_state(network, nursery, worker):
    nursery.start_soon(worker.run_while_owner, MARKUP, trio.sleep_forever)
    nursery.start_soon(partial(worker.run_while_owner, majority_of=9), "stuck", trio.sleep_forever)
    nursery.start_soon(worker.run_while_owner, "migrate", trio.lowlevel.checkpoint)
    await network.run_for(8)


def fails_the_second_time():
    runs = []

    async def run():
        runs.append(1)
        if len(runs) == 2:
            raise ValueError(MARKUP)

    return run


async def test_an_idle_job_keeps_its_state_in_json_and_metrics_and_exports_its_successes(
    gossip_network,
):
    async with gossip_network.clusters("a") as (a,):
        a.add_cron("nightly", "@daily", fails_the_second_time())
        await gossip_network.run_for(1)
        success = (await a.trigger_job("nightly")).last_success
        with pytest.raises(JobFailedError):
            await a.trigger_job("nightly")
        await gossip_network.run_for(7)
        (job,) = json.loads((await ask(Site(a, "").app, "/jobs"))[2])["jobs"]
        found = samples(generate_latest(registered(a)).decode())
    assert (job["state"], job["is_idle"], found["jobs", "running"]) == ("running", True, 1)
    exported = found["job_last_success_timestamp_seconds", "nightly", ""]
    assert job["last_success"] == exported == success
    exported = found["job_unsuccessful_seconds", "nightly", ""]
    assert round(job["unsuccessful_seconds"]) == round(exported) == 7


@pytest.mark.long
async def test_a_removed_job_exports_nothing_that_other_alerts_look_at(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        handle = a.add_every("removed", 1, trio.sleep, -1)
        await gossip_network.run_for(5)
        handle.remove()
        await gossip_network.run_for(15)
        (job,) = json.loads((await ask(Site(a, "").app, "/jobs"))[2])["jobs"]
        found = samples(generate_latest(registered(a)).decode())
    assert job["state"] == "unoffered"
    assert job["problem"] == "overdue"
    assert job["failures"] > 3
    names = "unoffered", "overdue_seconds", "failures", "unsuccessful_seconds"
    assert [found[f"job_{name}", "removed", ""] for name in names] == [1, 0, 0, 0]


@pytest.mark.long
async def test_a_member_without_jobs_reports_the_jobs_of_other_members(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b), trio.open_nursery() as nursery:
        await with_a_job_in_each_state(gossip_network, nursery, b)
        jobs = json.loads((await ask(Site(a, "").app, "/jobs"))[2])["jobs"]
        assert [(job["key"], job["state"]) for job in jobs] == [
            ("stuck", "waiting"),
            (MARKUP, "running"),
            ("migrate", "done"),
        ]
        assert [runner["name"] for runner in jobs[1]["runners"]] == jobs[1]["offers"] == ["b"]
        assert json.loads((await ask(Site(a, "").app, "/jobs?prefix=st"))[2])["jobs"] == jobs[:1]
        for cluster, running in ((a, []), (b, [("job_running", MARKUP, "")])):
            found = samples(generate_latest(registered(cluster)).decode())
            assert [found["jobs", state] for state in ("waiting", "running", "done")] == [1, 1, 1]
            named = [name for name in found if name[0] in ("job_running", "job_waiting")]
            assert named == [*running, ("job_waiting", "stuck", "")]
        nursery.cancel_scope.cancel()


@pytest.mark.long
@pytest.mark.sockets
async def test_the_page_follows_jobs_and_shows_their_keys_and_errors_as_text(
    gossip_network, browser
):
    async def shown(text, selector):
        await trio.to_thread.run_sync(shows, browser, text, selector)

    browser.call("Emulation.setTimezoneOverride", timezoneId="Asia/Colombo")
    async with gossip_network.clusters("a") as (a,), serve_page(a, HERE) as page:
        async with trio.open_nursery() as nursery:
            a.add_cron("nightly", "0 3 * * *", fails_the_second_time(), tz="Asia/Tokyo")
            removed = a.add_every("removed", 1, trio.lowlevel.checkpoint)
            await with_a_job_in_each_state(gossip_network, nursery, a)
            removed.remove()
            await a.trigger_job("nightly")
            with pytest.raises(JobFailedError):
                await a.trigger_job("nightly")
            await gossip_network.run_for(15)
            clock = trio.lowlevel.current_clock()
            clock.autojump_threshold, clock.rate = float("inf"), 1.0  # the browser is real
            await trio.to_thread.run_sync(browser.visit, with_token(page))
            counts = "1 waiting, 1 running, 1 scheduled, 1 done, 1 unoffered, 1 overdue, 1 failing"
            await shown(counts, "#job-counts")
            await shown("At 03:00 every day (Asia/Tokyo)", "#job-rows")
            await shown(f"last error: ValueError: {MARKUP}", "#job-rows")
            await shown("last success: ", "#job-rows")
            text = browser.value("document.getElementById('job-rows').innerText")
            assert text.count(MARKUP) == 2
            times = re.findall(r"\d:\d\d:\d\d([^(\n]*)", text)
            assert {"GMT+5:30" in each for each in times} == {True}
            for width in (1280, 900, 360):
                screen = {"width": width, "height": 800, "deviceScaleFactor": 1}
                browser.call("Emulation.setDeviceMetricsOverride", mobile=False, **screen)
                assert browser.box("#jobs table")["right"] < browser.box("#jobs")["right"]
                assert browser.box(".moment small")["height"] < 20, "a time must not wrap"
            assert browser.value("document.images.length") == 0
            nursery.cancel_scope.cancel()
        await a.run_while_owner("later", shown, "later", "#job-rows")
        assert browser.problems == []


@pytest.mark.long
@pytest.mark.sockets
def test_the_liveness_probe_fails_while_an_asyncio_loop_hangs(caplog):
    caplog.set_level("INFO")

    def probe():
        page = caplog.text.rpartition("the live page is at ")[2].split()[0]
        try:
            with urllib.request.urlopen(f"{page}livez") as response:
                return response.status
        except HTTPError as error:
            with error:
                return error.code

    async def main():
        async with open_member("a", HERE, http=HERE):
            statuses = [await asyncio.to_thread(probe)]
            prober = threading.Thread(target=lambda: statuses.extend([probe(), probe()]))
            prober.start()
            prober.join()  # blocks the loop
            return [*statuses, await asyncio.to_thread(probe)]

    assert asyncio.run(main()) == [200, 503, 503, 200]
