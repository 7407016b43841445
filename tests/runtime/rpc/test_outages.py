"""The table of calls says "failing" in each kind of outage, and never in a healthy program."""

from contextlib import suppress
from functools import partial

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import Call, GossipError
from trio_gossip.services._rpc.figures import call_table

pytestmark = pytest.mark.long

WORKER = {"role": "worker"}


def rows(*clusters):
    """Return the rows by side, as a page that these members share would have them."""
    table = call_table((each.local.name, each._call_figures()) for each in clusters)
    return {row["side"]: row for row in table["calls"]}


def totals(cluster):
    (found,) = cluster._call_totals()
    return found


def assert_green(*clusters):
    for view in (clusters, *((each,) for each in clusters)):
        assert [row for row in rows(*view).values() if row["is_failing"]] == []


async def hang(_):
    await trio.sleep_forever()


async def echo(question):
    return question.payload


async def fail(_):
    raise OSError


def answer_after(seconds):
    async def answer(_):
        await trio.sleep(seconds)

    return answer


async def give_up_after(seconds, call):
    with suppress(GossipError), trio.move_on_after(seconds):
        await call()


async def hire(network, *workers):
    for worker in workers:
        worker.update_tags(WORKER)
    await network.run_for(5)


# -- outages ----------------------------------------------------------------------------


async def test_no_member_has_the_handler(gossip_network):
    async with gossip_network.clusters("web", "a", "b", "c") as (web, *workers):
        await hire(gossip_network, *workers)
        states = []
        for _ in range(3):
            await give_up_after(5, partial(web.ask_any, WORKER, "work"))
            states.append(rows(web)["made"]["is_failing"])
        assert states == [False, False, True]
        assert rows(web)["made"]["last_unanswered"] == "refused"
        await gossip_network.run_for(61)
        assert_green(web)


async def test_a_handler_begins_to_hang_and_callers_cancel(gossip_network):
    async def work(question):
        if question.payload:
            await trio.sleep_forever()

    async with gossip_network.clusters("web", "a") as (web, a):
        a.answers("work")(work)
        await web.ask("a", "work")
        for _ in range(5):
            await give_up_after(2, partial(web.ask, "a", "work", b"hang"))
        assert_green(web, a)

        await gossip_network.run_for(25)
        made, served = rows(web)["made"], rows(a)["served"]
        assert made["is_failing"] is True
        assert served["is_failing"] is True
        assert sum(made["withdrawn_history"]) == totals(web).unanswered == 5
        await web.ask("a", "work")
        assert_green(web, a)


async def test_callers_without_a_timeout_show_as_open_calls(gossip_network):
    async with gossip_network.clusters("web", "a", "b") as (web, a, b):
        for worker in (a, b):
            worker.answers("work", limit=1)(hang)
        await hire(gossip_network, a, b)
        async with trio.open_nursery() as nursery:
            for _ in range(5):
                nursery.start_soon(partial(web.ask_any, WORKER, "work", wait=True))
                await gossip_network.run_for(20)
            made, served = rows(web)["made"], rows(a, b)["served"]
            assert (made["open_calls"], served["open_calls"]) == (5, 2)
            assert made["oldest_open_seconds"] == pytest.approx(100, abs=1)
            assert_green(web, a, b)
            nursery.cancel_scope.cancel()
        assert (totals(web).open_calls, totals(web).unanswered) == (0, 5)


async def test_every_request_is_invalid(gossip_network):
    async with gossip_network.clusters("web", "a") as (web, a):
        a.answers(Call("pay", int, int))(answer_after(0))
        for _ in range(3):
            await give_up_after(5, partial(web.ask, "a", Call("pay", str, int), "one"))
        for row in rows(web, a).values():
            assert (row["is_failing"], row["error_share"]) == (True, 1)
            assert row["last_unanswered"] == "invalid"


@pytest.mark.parametrize("limit", [None, 1])
async def test_a_call_that_only_waits_is_unanswered_once(gossip_network, limit):
    async with gossip_network.cluster("web") as web:
        for _ in range(3):
            await give_up_after(2, partial(web.ask_any, WORKER, "work", wait=True, timeout=limit))
        assert totals(web).unanswered == 3
        assert rows(web)["made"]["is_failing"]


async def test_a_waiting_call_with_an_invalid_name_is_not_counted(gossip_network):
    async with gossip_network.cluster("web") as web:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(give_up_after, 2, partial(web.ask_any, WORKER, "\ud800", wait=True))
            await trio.sleep(1)
            assert rows(web) == {}
        assert rows(web) == {}


async def test_a_call_that_waits_for_an_owner_is_unanswered_once(gossip_network):
    async with gossip_network.clusters("web", "a") as (web, a):
        a.answers("work")(echo)
        await hire(gossip_network, a)
        driver_of(a).features.rpc_server.is_catching_up = True
        await give_up_after(2, partial(web.ask_owner, "key", "work", tag=WORKER))
        assert totals(web).outcomes["refused"] > 3
        assert totals(web).unanswered == 1


async def test_streams_that_never_yield(gossip_network):
    async def follow(_):
        await trio.sleep_forever()
        yield b""

    async def read():
        async with web.stream("a", "follow") as items:
            await anext(items)

    async with gossip_network.clusters("web", "a") as (web, a):
        a.answers("follow")(follow)
        for _ in range(3):
            await give_up_after(2, read)
        await gossip_network.run_for(1)
        assert [row["is_failing"] for row in rows(web, a).values()] == [True, True]


async def test_an_old_stream_does_not_hide_that_new_ones_hang(gossip_network, nursery):
    async def follow(question):
        if question.payload:
            yield b"first"
        await trio.sleep_forever()

    async def read(payload):
        async with web.stream("a", "follow", payload) as items:
            async for _ in items:
                pass

    async with gossip_network.clusters("web", "a") as (web, a):
        a.answers("follow")(follow)
        nursery.start_soon(give_up_after, 45, partial(read, b"old"))
        for _ in range(20):
            await give_up_after(2, partial(read, b""))
        assert rows(web)["made"]["is_unanswered"]


async def test_a_caller_names_the_one_member_at_which_it_always_gives_up(gossip_network):
    async with gossip_network.clusters("web", "a", "b") as (web, a, b):
        a.answers("work")(echo)
        b.answers("work")(hang)
        await hire(gossip_network, a, b)
        for _ in range(140):
            await give_up_after(0.5, partial(web.ask_any, WORKER, "work"))
        assert rows(web)["made"]["failing_members"] == ["b"]


async def test_the_one_member_that_fails_is_named_although_it_is_avoided(gossip_network):
    async with gossip_network.clusters("web", "a", "b", "c") as (web, a, b, c):
        for worker, handler in ((a, echo), (b, fail), (c, echo)):
            worker.answers("work")(handler)
        await hire(gossip_network, a, b, c)
        for _ in range(200):
            await give_up_after(5, partial(web.ask_any, WORKER, "work"))
            await trio.sleep(0.5)
        for row in (rows(web)["made"], rows(a, b, c)["served"]):
            assert row["error_share"] < 0.05
            assert (row["is_failing"], row["failing_members"]) == (True, ["b"])


# -- healthy programs -------------------------------------------------------------------


async def test_a_rolling_deploy(gossip_network):
    async def keep_calling():
        while True:
            await web.ask_any(WORKER, "work", wait=True)
            assert_green(web)

    async def work(name, task_status):
        async with gossip_network.cluster(name, join=[web.local.address]) as worker:
            worker.answers("work")(answer_after(0.5))
            worker.update_tags(WORKER)
            stop = trio.Event()
            task_status.started(stop)
            await stop.wait()
            await worker.leave()
            assert_green(worker)

    async with gossip_network.cluster("web") as web, trio.open_nursery() as nursery:
        running = [await nursery.start(work, name) for name in ("a", "b")]
        for _ in range(3):
            nursery.start_soon(keep_calling)
        for stop, successor in zip(running, ("c", "d"), strict=True):
            await trio.sleep(5)
            stop.set()
            await nursery.start(work, successor)
        await trio.sleep(10)
        assert totals(web).responded > 50
        assert totals(web).unanswered == 0
        nursery.cancel_scope.cancel()


async def test_rare_races_with_several_losers(gossip_network):
    async with gossip_network.clusters("web", "a", "b", "c", "d") as (web, winner, *losers):
        winner.answers("work")(answer_after(0.1))
        for loser in losers:
            loser.answers("work")(answer_after(5))
        await hire(gossip_network, winner, *losers)
        for _ in range(3):
            async with web.ask_all(WORKER, "work") as replies:
                await anext(aiter(replies))
                await trio.sleep(0.01)
            await gossip_network.run_for(35)
            assert_green(web, winner, *losers)
        assert totals(web).outcomes["withdrawn"] == 9


async def test_slow_reports_that_queue(gossip_network):
    async with gossip_network.clusters("web", "a") as (web, a):
        a.answers("report", limit=1)(answer_after(45))
        await hire(gossip_network, a)
        async with trio.open_nursery() as nursery:
            for _ in range(4):
                nursery.start_soon(partial(web.ask_any, WORKER, "report", wait=True))
            for seconds in range(7, 180, 7):
                await trio.sleep(7)
                assert_green(web, a)
                assert totals(web).open_calls == 4 - seconds // 45


async def test_endless_streams_are_responses_while_open_and_when_cancelled(gossip_network):
    async def follow(_):
        yield b"first"
        await trio.sleep_forever()

    async def read():
        async with web.stream("a", "follow") as items:
            async for _ in items:
                pass

    async with gossip_network.clusters("web", "a") as (web, a):
        a.answers("follow", limit=3)(follow)
        async with trio.open_nursery() as nursery:
            for _ in range(6):  # three of them are refused
                nursery.start_soon(give_up_after, 50, read)
            await trio.sleep(40)
            assert (totals(web).responded, totals(a).responded) == (3, 3)
            assert_green(web, a)
        await gossip_network.run_for(35)
        assert (totals(web).responded, totals(a).responded) == (3, 3)
        assert (totals(web).unanswered, totals(a).unanswered) == (3, 0)
        assert_green(web, a)


async def test_a_deploy_that_cuts_endless_streams(gossip_network):
    async def follow(_):
        yield b"first"
        await trio.sleep_forever()

    async def read():
        async with web.stream("a", "follow") as items:
            async for _ in items:
                pass

    async with gossip_network.clusters("web", "a") as (web, a), trio.open_nursery() as nursery:
        a.answers("follow")(follow)
        for _ in range(5):
            nursery.start_soon(give_up_after, 60, read)
        await trio.sleep(1)
        await a.leave()
        assert totals(web).outcomes["lost"] == 5
        assert_green(web)


async def test_refusals_beside_the_first_slow_reports_until_those_seem_to_hang(gossip_network):
    async with gossip_network.clusters("web", "a") as (web, a), trio.open_nursery() as nursery:
        a.answers("work", limit=2)(answer_after(40))
        for _ in range(5):
            nursery.start_soon(give_up_after, 60, partial(web.ask, "a", "work"))
        await trio.sleep(25)
        assert_green(web, a)
        await trio.sleep(10)
        assert rows(web)["made"]["is_failing"]


async def test_a_few_refusals_under_load(gossip_network):
    async with gossip_network.clusters("web", "a") as (web, a):
        a.answers("work", limit=2)(answer_after(1))
        await web.ask("a", "work")
        for _ in range(5):
            async with trio.open_nursery() as nursery:
                for _ in range(6):
                    nursery.start_soon(give_up_after, 5, partial(web.ask, "a", "work"))
                await trio.sleep(0.5)
                assert_green(web, a)
            await trio.sleep(10)
        assert totals(web).unanswered == 20
