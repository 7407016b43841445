"""A blocking view that is called in the event loop of its own member."""

import asyncio
import threading
from contextlib import AsyncExitStack
from types import SimpleNamespace

import pytest

from tests.drivers import driver_of
from trio_gossip import (
    BlockingCluster,
    QuestionRefusedError,
    open_member,
    start_member,
)

pytestmark = [pytest.mark.sockets, pytest.mark.long]

OPTIONS = {"bind": "127.0.0.1:0", "leave_linger": 0}


def run(test):
    """Run a test with the member "web" on asyncio, its view, and the threaded member "peer"."""

    async def main():
        async with AsyncExitStack() as exits:
            peer = exits.enter_context(start_member("peer", **OPTIONS))
            opening = open_member("web", join=[peer.local.address], tags={"web": "1"}, **OPTIONS)
            web = await exits.enter_async_context(opening)
            started = []
            peer.answers("name")(lambda _: b"peer")

            @peer.answers("items")
            def peers_items(_):
                yield b"peer"

            @web.answers("name")
            async def name(question):
                started.append(question.payload)
                return b"web"

            @web.answers("items")
            async def items(_):
                yield b"web"

            await web.wait_ready()
            peer.wait_ready()
            # Without the guards, the timeout ends the test.
            view = BlockingCluster.view_of(web).within(10)
            await test(SimpleNamespace(web=web, view=view, peer=peer, started=started))

    asyncio.run(main())


def key_of(view, owner):
    return next(key for key in map(str, range(1000)) if view.owners(key)[0].name == owner)


def warnings_in(caplog):
    return [record for record in caplog.records if "holds up" in record.getMessage()]


def test_a_call_that_picks_this_member_raises_and_its_handler_never_starts():
    async def test(site):
        view = site.view
        for method, target, options in [
            ("ask", "web", {}),
            ("ask", "web", {"timeout": 5}),
            ("ask_any", "web=1", {}),
            ("ask_any", "web=1", {"wait": True}),
            ("ask_owner", key_of(view, "web"), {}),
        ]:
            with pytest.raises(RuntimeError, match=rf"freeze.*await cluster\.{method}\("):
                getattr(view, method)(target, "name", b"refused", **options)
        with pytest.raises(RuntimeError, match="freeze"):
            BlockingCluster.view_of(view).within(5).ask_json("web", "name")
        assert await site.web.ask("web", "name", b"awaited") == b"web"
        assert site.started == [b"awaited"]

    run(test)


def test_a_call_that_moves_on_to_this_member_raises():
    async def test(site):
        @site.web.answers("only here")
        async def only_here(_):
            return b""

        with pytest.raises(RuntimeError, match="freeze"):
            site.view.ask_owner(key_of(site.view, "peer"), "only here")

    run(test)


def test_a_call_passes_over_this_member_while_it_is_busy():
    async def test(site):
        entered = asyncio.Event()
        released = asyncio.Event()
        site.peer.answers("one")(lambda _: b"peer")

        @site.web.answers("one", limit=1)
        async def one(_):
            entered.set()
            await released.wait()

        # The peer holds the slot, so "web" has no open call to itself and ranks first in its turn.
        holding = asyncio.create_task(asyncio.to_thread(site.peer.within(30).ask, "web", "one"))
        await entered.wait()
        assert [site.view.ask_any({}, "one") for _ in range(4)] == [b"peer"] * 4
        with pytest.raises(QuestionRefusedError) as refusal:
            site.view.ask("web", "one")
        assert refusal.value.reason == "busy"
        with pytest.raises(RuntimeError, match="freeze"):
            site.view.ask_any("web=1", "one", wait=True)
        released.set()
        await holding

    run(test)


def test_a_call_passes_over_this_member_while_it_is_catching_up():
    async def test(site):
        driver_of(site.web).features.rpc_server.is_catching_up = True
        assert site.view.ask_owner(key_of(site.view, "web"), "name") == b"peer"

    run(test)


def test_calls_that_need_no_handler_in_the_loop_work_and_warn_once(caplog):
    async def test(site):
        view = site.view
        view.answers("plain")(lambda _: b"thread")

        @view.answers("plain items")
        def plain_items(_):
            yield b"early"
            threading.Event().wait(0.2)  # long enough for the reader to check
            yield b"late"

        view.members()
        view.state.set("key", b"")
        assert not warnings_in(caplog)
        assert view.ask("peer", "name") == b"peer"
        assert view.ask_owner(key_of(view, "peer"), "name") == b"peer"
        assert view.ask("web", "plain") == b"thread"
        assert BlockingCluster.view_of(site.web).flush_topics() == ()
        with view.stream("peer", "items") as items:
            assert list(items) == [b"peer"]
        with view.stream("web", "plain items") as items:
            assert list(items) == [b"early", b"late"]
        with view.ask_all("web=1", "plain") as replies:
            assert list(replies) == [("web", b"thread")]

    run(test)
    assert len(warnings_in(caplog)) == 1


def test_another_thread_and_its_own_loop_may_call_this_member_without_a_warning(caplog):
    async def test(site):
        async def in_other_loop():
            return site.view.ask("web", "name")

        assert await asyncio.to_thread(site.view.ask, "web", "name") == b"web"
        assert await asyncio.to_thread(asyncio.run, in_other_loop()) == b"web"

    run(test)
    assert not warnings_in(caplog)


def test_reading_a_stream_of_this_member_raises_but_a_thread_can_read_it():
    async def test(site):
        view = site.view
        targets = {"stream": "web", "stream_any": "web=1", "stream_owner": key_of(view, "web")}
        for method, target in targets.items():
            with getattr(view, method)(target, "items") as items:
                with pytest.raises(RuntimeError, match=rf"async with cluster\.{method}\("):
                    next(items)
                assert await asyncio.to_thread(list, items) == [b"web"]

    run(test)


def test_ask_all_yields_the_other_responses_before_it_raises():
    async def test(site):
        @site.peer.answers("slow")
        def slow(_):
            threading.Event().wait(0.2)  # long enough for the reader to check
            return b"1"

        @site.web.answers("slow")
        async def own(_):
            return b"2"

        for method, response in [("ask_all", b"1"), ("ask_all_json", 1)]:
            with getattr(site.view, method)({}, "slow") as replies:
                assert next(replies) == ("peer", response)
                with pytest.raises(RuntimeError, match=r"async with cluster\.ask_all\("):
                    next(replies)

    run(test)


def test_ask_all_with_a_timeout_ends_with_the_other_responses():
    async def test(site):
        site.peer.answers("load")(lambda _: b"1")

        @site.web.answers("load")
        async def own(_):
            return b"2"

        with site.view.ask_all({}, "load", timeout=1) as replies:
            assert list(replies) == [("peer", b"1")]

    run(test)


def test_a_read_in_the_loop_keeps_the_timeout_of_its_view():
    async def test(site):
        released = threading.Event()

        @site.peer.answers("late")
        def late(_):
            released.wait(30)
            yield b"late"

        with site.view.within(0.12).stream("peer", "late") as items:
            with pytest.raises(TimeoutError):
                next(items)
            released.set()

    run(test)
