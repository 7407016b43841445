"""The top of the live page names the condition of each supplied alert."""

import json
import re
from types import SimpleNamespace

import pytest
import trio
import yaml

from tests.drivers import driver_of
from tests.project.files import ROOT
from tests.web.live_page import with_token
from tests.web.test_work import HERE, Page, open_page
from trio_gossip import open_member
from trio_gossip._api.status import read_status
from trio_gossip.web import _app, serve_page
from trio_gossip.web._reports import certificate_seconds_left
from trio_gossip.web._rises import COUNTERS, RISES_KEPT, SAMPLE_SECONDS, Rises

SCRIPT = _app._STATIC["/live.js"].text
(GROUP,) = yaml.safe_load((ROOT / "docs/deploy/alerts.yaml").read_text("utf-8"))["groups"]
RULES = {rule["alert"]: rule for rule in GROUP["rules"]}

HEALTHY = {"cause": None, "troubles": [], "certificate_seconds_left": {}, "rises": {}}
DAY = 86400
JOB = {"key": "j", "state": "running", "problem": None}
EVERY_3_MINUTES = [660, 480, 300, 120]


def constant(name):
    return re.search(rf"const {name} = ([\d.]+);", SCRIPT)[1]


def test_the_list_of_conditions_has_exactly_the_supplied_alerts():
    conditions = SCRIPT.partition("const CONDITIONS = [")[2].partition("\n];")[0]
    assert set(re.findall(r'"(Gossip\w+)"', conditions)) == set(RULES)


def test_the_page_has_the_thresholds_of_the_alerts():
    assert f"< {constant('CERTIFICATE_DAYS')} * {DAY}" in RULES["GossipCertificateEnds"]["expr"]
    assert f"> {constant('UNSUCCESSFUL_SECONDS')} " in " ".join(
        RULES["GossipJobFailing"]["expr"].split()
    )
    for alert in ("GossipMapsNearlyFull", "GossipSharedNearlyFull"):
        assert RULES[alert]["expr"].endswith(f"> {constant('NEARLY_FULL')}")


def test_the_page_has_the_counters_and_periods_of_the_alerts():
    pattern = r'"(Gossip\w+)".*rising\("(\w+)", \{ within: (\d+)(?:, lasting: (\d+))? \}'
    found = re.findall(pattern, SCRIPT)
    assert sorted(counter for _, counter, _, _ in found) == sorted(COUNTERS)
    for alert, counter, within, lasting in found:
        series = "broadcasts_missed_total" if counter == "broadcast_gone" else f'"{counter}"}}'
        assert f"{series}[{within}m]" in RULES[alert]["expr"]
        assert RULES[alert].get("for", "m") == f"{lasting}m"
        assert 60 * (int(within) + int(lasting or 0)) <= RISES_KEPT * SAMPLE_SECONDS


def test_only_rises_are_kept_and_only_the_latest():
    rises = Rises()
    for now, count in enumerate([2, 2, 3, 3]):
        rises.sample({"job_ran_twice": count, "other": now}, now)
    assert rises.ages(10) == {name: [] for name in COUNTERS} | {"job_ran_twice": [10, 8]}
    for now in range(4, 500):
        rises.sample({"job_ran_twice": now}, now)
    assert rises.ages(500)["job_ran_twice"] == list(range(RISES_KEPT, 0, -1))


def test_certificates_are_found_below_other_transports():
    tls = SimpleNamespace(certificate_ends={"member": 130.0, "ca": 90.0})
    status = SimpleNamespace(statistics=SimpleNamespace(transport=SimpleNamespace(inner=tls)))
    assert certificate_seconds_left(status, 100.0) == {"member": 30, "ca": -10}


async def summary_of(page, source, *reports):
    """Return the problems after some reports. One script does it, because a poll replaces them."""
    return await page.value(f"""{{
      for (const data of {json.dumps(reports)}) report("{source}", data);
      problems.{source}.map((problem) => problem.text).join("; ");
    }}""")


@pytest.mark.long
@pytest.mark.sockets
async def test_each_condition_is_named_from_its_threshold_on(gossip_network, browser):
    statuses = [
        ("certificate_seconds_left", "ca", 13 * DAY, 15 * DAY, "(ca) that expires within 13 days"),
        ("certificate_seconds_left", "member", -1, 15 * DAY, "(member) that has expired"),
        ("rises", "job_ran_twice", [890], [910], "two runners"),
        ("rises", "state_returned", [890], [910], "keys return"),
        ("rises", "broadcast_gone", [590], [610], "missed broadcasts"),
        ("rises", "replica_exchange_failed", EVERY_3_MINUTES, [660, 0], "exchange a replica"),
        ("rises", "loop_unresponsive", EVERY_3_MINUTES, [300, 120], "keeps hanging"),
    ]
    async with gossip_network.clusters("a") as (a,), open_page(browser, a) as page:
        for field, name, bad, good, text in statuses:
            assert text in await summary_of(page, "status", HEALTHY | {field: {name: bad}})
            assert await summary_of(page, "status", HEALTHY | {field: {name: good}}) == ""

        kinds = re.findall(r'trio_gossip_trouble\{kind="([^"]+)"\}', str(RULES))
        assert set(kinds) == set(read_status(a).troubles)
        for kind in kinds:
            status = HEALTHY | {"troubles": [{"kind": kind, "text": "the advice"}]}
            assert "the advice" in await summary_of(page, "status", status)

        refused = {"cause": "wrong key", "troubles": [{"kind": "refused", "text": "wrong key"}]}
        assert await summary_of(page, "status", HEALTHY | refused) == "is not ready: wrong key"

        missed = JOB | {"unsuccessful_seconds": 3601}
        assert "has not succeeded" in await summary_of(page, "jobs", [missed])
        assert await summary_of(page, "jobs", [JOB | {"unsuccessful_seconds": 3599}]) == ""

        waiting = JOB | {"state": "waiting"}
        assert await summary_of(page, "jobs", [JOB], [waiting]) == "", "a hand-over is no problem"
        assert await summary_of(page, "jobs", [JOB], [waiting], [waiting]) == "has no runner"

        unwatched = f"""{{
          report("jobs", []);
          restart();
          report("jobs", [{json.dumps(waiting)}]);
          problems.jobs.map((problem) => problem.text);
        }}"""
        assert await page.value(unwatched) == ["has no runner"], "it may have waited for long"


@pytest.mark.long
@pytest.mark.sockets
async def test_an_overdue_job_that_nobody_offers_is_a_problem(gossip_network, browser):
    async with gossip_network.clusters("a", "b", "worker") as (a, _, worker):
        worker.add_every("billing", 5, trio.lowlevel.checkpoint)
        await gossip_network.run_for(12)
        await gossip_network.crash("worker")
        await gossip_network.run_for(60)
        await a.forget("worker")
        await gossip_network.run_for(30)
        async with open_page(browser, a) as page:
            await page.shows("billing is overdue, and no member offers it", "#summary")
            assert await page.each("#verdict", "innerText") == ["1 problem"]
            a.add_every("billing", 5, trio.lowlevel.checkpoint)
            await page.shows("No problems seen", "#verdict")


@pytest.mark.long
@pytest.mark.sockets
async def test_the_page_is_green_after_a_start_and_after_a_deploy(gossip_network, browser):
    async with gossip_network.clusters("a", "old", "new") as (a, old, new):
        for member in (old, new):
            member.add_every("billing", 5, trio.lowlevel.checkpoint)
            member.add_singleton("report", trio.sleep_forever)
        await gossip_network.run_for(1)
        async with open_page(browser, a) as page:
            assert await page.each("#verdict", "innerText") == ["No problems seen by a"]
            await page.shows("cannot tell whether the cluster is split", "#caveat")
            await old.leave()
            await page.shows("left since", "#rows")
            await page.value("Promise.all(POLLED.map((action) => action()))")
            assert await page.each("#verdict", "innerText") == ["No problems seen by a"]


@pytest.mark.long
@pytest.mark.sockets
async def test_a_rare_job_is_no_problem_between_its_runs(gossip_network, browser):
    async with gossip_network.clusters("a") as (a,):
        for key in ("has-run", "has-never-run"):
            a.add_cron(key, "@yearly", trio.lowlevel.checkpoint)
        await gossip_network.run_for(1)
        await a.trigger_job("has-run")
        await gossip_network.run_for(int(constant("UNSUCCESSFUL_SECONDS")) + 60)
        async with open_page(browser, a) as page:
            assert await page.each("#job-counts", "innerText") == ["2 scheduled"]
            assert await page.each("#verdict", "innerText") == ["No problems seen by a"]


@pytest.mark.long
@pytest.mark.sockets
async def test_a_counter_that_rises_reaches_the_page(gossip_network, browser, monkeypatch):
    monkeypatch.setattr(_app, "SAMPLE_SECONDS", 0.1)
    async with gossip_network.clusters("a") as (a,), open_page(browser, a) as page:
        await page.shows("No problems seen", "#verdict")
        driver_of(a).bump("job_ran_twice")
        await page.shows("has seen a job with two runners", "#trouble")


@pytest.mark.long
@pytest.mark.sockets
async def test_missing_keys_are_not_shown_as_no_keys(browser):
    options = {"quorum": ["127.0.0.2"], "start_timeout": 0, "leave_linger": 0.0}
    async with open_member("a", HERE, **options) as a, serve_page(a, HERE) as address:
        await trio.to_thread.run_sync(browser.visit, with_token(address))
        page = Page(browser)
        for card in ("#summary", "#shared"):
            await page.shows("unknown, because this member has not had the cluster's keys", card)
        assert await page.each("#shared, #keys", "hidden") == [False, True]
        await page.shows("The jobs are unknown", "#jobs")
        assert await page.each("#jobs, #jobs-missing", "hidden") == [False, False]
        a.shared.set("flag", b"on")
        await page.shows("flag", "#keys")
        await page.shows("only those that it has so far", "#shared")


@pytest.mark.long
@pytest.mark.sockets
async def test_unknown_keys_are_neither_green_nor_a_problem(gossip_network, browser, monkeypatch):
    monkeypatch.setattr(_app, "keys_missing", lambda _: "they are being fetched")
    async with gossip_network.clusters("a") as (a,), open_page(browser, a) as page:
        await page.shows("Not everything could be checked on a", "#verdict")
        await page.shows("unknown, because they are being fetched", "#trouble")
        assert await page.each("#link", "innerText") == ["live"]
