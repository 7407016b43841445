"""Outages of calls reach the alerts and the dashboard's first panel, and healthy programs do not.

Members play each situation on a simulated network, and Prometheus evaluates their metrics.
"""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress
from itertools import count

import pytest
import trio

from tests.peers.promtool import check_rules, expect, needs_prometheus, panel_query, scrape
from trio_gossip import Call, GossipError, StreamCall
from trio_gossip._runtime.loop_lag import LoopLag
from trio_gossip.metrics import PREFIX

pytestmark = [pytest.mark.peers, needs_prometheus]

MINUTES = 17
LITTLE_GOSSIP = {"probe_interval": 10, "scan_interval": 10, "gossip_interval": 5}
"""Settings that leave fewer steps to simulate."""
WORKERS = "role=worker"
RENDER = Call("render", int, int)
FEED = StreamCall("feed", int, int)
FIRING = 'ALERTS{alertstate="firing"}'

UNANSWERED = 'alertname="GossipCallsUnanswered",call="render"'
FAILING = 'alertname="GossipCallsFailing",call="render"'
MEMBER_FAILS = 'alertname="GossipMemberFailsCalls",call="render",member="a"'
EVERY_CALL_FAILS = 'kind="every call of render fails on",member="a"'
NO_ANSWER = 'kind="no answer to the call render"'
HIGH_ERROR_SHARE = 'kind="failing call render"'
NO_PROBLEMS = 'kind="No problems"'


async def answer(request):
    await trio.sleep(1.5)
    return request


async def answer_slowly(request):
    await trio.sleep(400)
    return request


async def hang(request):
    await trio.sleep_forever()


async def fail(request):
    raise OSError("disk full")


def serve(workers, handler, **options):
    for worker in workers:
        worker.answers(RENDER, **options)(handler)


async def keep_calling(call, *, every=10):
    """Start a call at regular intervals, whatever becomes of the earlier ones."""

    async def attempt():
        with suppress(GossipError):
            await call()

    async with trio.open_nursery() as nursery:
        while True:
            nursery.start_soon(attempt)
            await trio.sleep(every)


async def keep_rendering(web, *, every=10, **options):
    await keep_calling(lambda: web.ask_any(WORKERS, RENDER, 1, **options), every=every)


async def no_handler(network, web, workers):
    await keep_rendering(web)


async def hang_with_a_cancel_scope(network, web, workers):
    async def call():
        with trio.move_on_after(2):
            await web.ask_any(WORKERS, RENDER, 1)

    serve(workers, hang)
    await keep_calling(call)


async def hang_with_a_timeout(network, web, workers):
    serve(workers, hang)
    await keep_rendering(web, timeout=2)


async def hang_without_a_timeout(network, web, workers):
    serve(workers, hang)
    await keep_rendering(web)


async def changed_model(network, web, workers):
    serve(workers, answer)
    await keep_calling(lambda: web.ask_any(WORKERS, Call("render", str, int), "one"))


async def changed_response(network, web, workers):
    serve(workers, answer)
    await keep_calling(lambda: web.ask_any(WORKERS, Call("render", int, list[int]), 1))


async def one_worker_fails(network, web, workers):
    serve(workers[:1], fail)
    serve(workers[1:], answer)
    await keep_rendering(web, every=1)


async def one_worker_hangs(network, web, workers):
    serve(workers[:1], hang)
    serve(workers[1:], answer)
    await keep_rendering(web, every=1, timeout=2)


async def race(network, web, workers):
    async def run(worker, scope):
        await web.ask(worker.local.name, RENDER, 1)
        scope.cancel()

    async def call():
        async with trio.open_nursery() as nursery:
            for worker in workers:
                nursery.start_soon(run, worker, nursery.cancel_scope)

    serve(workers[:1], answer_slowly)
    serve(workers[1:], answer)
    await keep_calling(call)


async def slow_report(network, web, workers):
    serve(workers, answer_slowly)
    await keep_rendering(web, every=60)


async def endless_streams(network, web, workers):
    async def feed(request):
        for number in count():
            yield number
            await trio.sleep(5)

    async def read(seconds):
        with trio.move_on_after(seconds):
            async with web.stream("a", FEED, 1) as items:
                async for _ in items:
                    pass

    workers[0].answers(FEED)(feed)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(read, float("inf"))
        await keep_calling(lambda: read(30), every=20)


async def refusals_under_load(network, web, workers):
    async def work(request):
        await trio.sleep(25)
        return request

    serve(workers, work, limit=1)
    await keep_rendering(web)


async def rolling_deploy(network, web, workers):
    async def replace(old):
        name = old.local.name
        await old.leave()
        await network.crash(name)
        await trio.sleep(60)
        async with network.cluster(f"new-{name}", tags={"role": "worker"}, **LITTLE_GOSSIP) as new:
            serve([new], answer)
            await new.join([web.local.address])
            workers.append(new)
            await trio.sleep_forever()

    serve(workers, answer)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(keep_rendering, web)
        for old in list(workers):
            await trio.sleep(120)
            nursery.start_soon(replace, old)


async def record(network, situation):
    """Play a situation, and return the series of a scrape of all members in each minute."""
    values = defaultdict(lambda: ["_"] * (MINUTES + 1))
    async with (
        network.clusters("web", "a", "b", **LITTLE_GOSSIP) as (web, *workers),
        trio.open_nursery() as nursery,
    ):
        for worker in workers:
            worker.update_tags({"role": "worker"})
        await network.run_for(30)
        nursery.start_soon(situation, network, web, workers)
        began = trio.current_time()
        for minute in range(MINUTES + 1):
            await trio.sleep_until(began + 60 * minute)
            running = [each for each in (web, *workers) if each.config.name in network.running]
            scraped = dict(pair for cluster in running for pair in scrape(cluster))
            for series in values.keys() | scraped.keys():
                values[series][minute] = str(scraped.get(series, "stale"))
        nursery.cancel_scope.cancel()
    return [{"series": series, "values": " ".join(each)} for series, each in values.items()]


def check(folder, series, fired, shown):
    """Check that no alert fires early, which ones fire at all, and what the panel shows last."""
    ever_fired = f"group by (alertname, call, member) (max_over_time({FIRING}[1h]))"
    lines = f"group by (kind, member) ({panel_query('What is wrong')})"
    tests = [
        expect(ever_fired, 9, []),
        expect(ever_fired, MINUTES, fired),
        expect(lines, MINUTES, shown),
    ]
    check_rules(folder, series, promql_expr_test=tests)


# Each case: the situation, the alerts that fire, and the lines of the first panel.
SITUATIONS = [
    (no_handler, [UNANSWERED], [NO_ANSWER]),
    (hang_with_a_cancel_scope, [UNANSWERED], [NO_ANSWER]),
    (hang_with_a_timeout, [UNANSWERED, FAILING], [NO_ANSWER, HIGH_ERROR_SHARE]),
    (changed_model, [UNANSWERED, FAILING], [NO_ANSWER, HIGH_ERROR_SHARE]),
    (changed_response, [FAILING], [HIGH_ERROR_SHARE]),
    (one_worker_fails, [MEMBER_FAILS], [EVERY_CALL_FAILS]),
    (one_worker_hangs, [MEMBER_FAILS], [EVERY_CALL_FAILS]),
    (hang_without_a_timeout, [], [NO_PROBLEMS]),
    (race, [], [NO_PROBLEMS]),
    (slow_report, [], [NO_PROBLEMS]),
    (endless_streams, [], [NO_PROBLEMS]),
    (refusals_under_load, [], [NO_PROBLEMS]),
    (rolling_deploy, [], [NO_PROBLEMS]),
]


@pytest.mark.parametrize(("situation", "fired", "shown"), SITUATIONS)
async def test_only_an_outage_raises_an_alarm(
    gossip_network, monkeypatch, tmp_path, situation, fired, shown
):
    monkeypatch.setattr("trio_gossip._runtime.loop_lag.Lag.snapshot", lambda _: LoopLag())
    check(tmp_path, await record(gossip_network, situation), fired, shown)


def counter(name, member, values, labels=""):
    """Return a series of the calls of ``render`` that a member has made."""
    labels = f'call="render",side="made",member="{member}",{labels}'
    return {"series": f"{PREFIX}{name}_total{{{labels}}}", "values": values}


def short_lived(name):
    """Return the series of workers that each live for two scrapes, and count a single call."""
    return [
        counter(name, f"worker-{minute}", "_ " * minute + "1 1 stale") for minute in range(MINUTES)
    ]


STEADILY_UNANSWERED = counter("calls_unanswered", "web", "0+5x20")
OLD_ANSWERS = counter("calls_responded", "web", "7x20")

COUNTERS = {
    "replaced workers get no answer": (short_lived("calls_unanswered"), True),
    "replaced workers get answers": ([STEADILY_UNANSWERED, *short_lived("calls_responded")], False),
    "the answers are old": ([STEADILY_UNANSWERED, OLD_ANSWERS], True),
    "the unanswered calls are old": ([counter("calls_unanswered", "web", "50x20")], False),
    "too few are unanswered": ([counter("calls_unanswered", "web", "0+0.4x20")], False),
}


@pytest.mark.parametrize("case", COUNTERS)
def test_the_calls_of_all_members_count_while_they_are_recent(tmp_path, case):
    counters, is_outage = COUNTERS[case]
    series = [{"series": f"{PREFIX}ready", "values": "1x20"}, *counters]
    if is_outage:
        check(tmp_path, series, [UNANSWERED], [NO_ANSWER])
    else:
        check(tmp_path, series, [], [NO_PROBLEMS])
