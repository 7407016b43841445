"""A member with a thread of its own may be used from any thread, and read in any asyncio loop."""

import asyncio
import math
import threading
from concurrent.futures import Future
from types import SimpleNamespace

import pytest

from tests.api.blocking.stand_ins import PATIENCE
from tests.api.lone import forever, run_alone
from trio_gossip import (
    BlockingCluster,
    Call,
    Cluster,
    ClusterStoppedError,
    LocalProtocolError,
    start_member,
)
from trio_gossip._api.blocking import proxies
from trio_gossip._api.blocking.backends import ThreadBackend

pytestmark = pytest.mark.sockets

NEGATE = Call("negate", int, int)


def sessions(a):
    return a.expiring("sessions", ttl=60)


def enter_room(a):
    a.presence.enter("room", "who").__enter__()


READERS = {
    "events": (lambda a: a.events(), lambda a: a.update_tags({"zone": "1"})),
    "subscribe": (lambda a: a.subscribe("topic"), lambda a: a.publish("topic", b"")),
    "state": (lambda a: a.state.changes(), lambda a: a.state.set("key", b"")),
    "shared": (lambda a: a.shared.changes(), lambda a: a.shared.set("key", b"")),
    "expiring": (lambda a: sessions(a).changes(), lambda a: sessions(a).set("key", b"")),
    "presence": (lambda a: a.presence.changes("room"), enter_room),
}
"""How to open each iterator, and how to give it an item."""


def in_other_thread(function, *args):
    """Call a function in a daemon thread, so that a hang only fails its test."""
    outcome = Future()

    def run():
        try:
            outcome.set_result(function(*args))
        except BaseException as error:
            outcome.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return outcome.result(PATIENCE)


def test_each_iterator_wakes_a_reader_in_another_loop_while_the_members_loop_stands_still():
    async def read_each(a):
        has_read = []
        for name, (open_reader, write) in READERS.items():
            with open_reader(a) as reader:
                if name == "presence":
                    assert await anext(reader) == ()
                # The write follows once the reader waits.
                asyncio.get_running_loop().call_soon(write, a)
                await anext(reader)
                has_read.append(name)
        return has_read

    async def main(a):
        assert in_other_thread(asyncio.run, read_each(a)) == list(READERS)

    run_alone("asyncio", main)


def test_another_loop_can_call_and_stream_and_the_handlers_run_in_the_members_loop():
    handler_loops = set()

    async def echo(question):
        handler_loops.add(asyncio.get_running_loop())
        return question.payload

    async def repeat(question):
        yield await echo(question)

    async def call(a):
        assert await a.ask("a", "echo", b"1") == b"1"
        async with a.stream("a", "repeat", b"2") as items:
            assert [item async for item in items] == [b"2"]
        async with a.ask_all({}, "echo", b"3") as replies:
            assert [reply async for reply in replies] == [("a", b"3")]

    async def main(a):
        await asyncio.to_thread(a.answers("echo"), echo)
        a.answers("repeat")(repeat)
        await asyncio.to_thread(in_other_thread, asyncio.run, call(a))
        assert handler_loops == {asyncio.get_running_loop()}

    run_alone("asyncio", main)


def test_any_thread_may_call_any_method_of_a_threaded_member():
    def use(a):
        for name, (open_reader, write) in READERS.items():
            with open_reader(a) as reader:
                write(a)
                assert next(reader) is not None, name
        a.answers("echo")(lambda question: question.payload)
        assert a.ask_owner("key", "echo", b"1") == b"1"
        a.answers(NEGATE)(lambda number: -number)
        assert a.ask("a", NEGATE, 1) == -1
        assert a.run_while_owner("job", abs, -2) == 2
        a.add_cron("daily", "0 3 * * *", print).remove()
        assert a.owners("key", 2) == [a.local] == [a.wait_member("a")]
        assert a.owners("key", tag="role=nobody") == []
        assert (a.gone(), a.forget("nobody")) == ([], {"a": False})
        assert a.flush_topics() == sessions(a).flush() == ()
        assert a.statistics().subscriptions == 0
        assert a.replicate("words", snapshot=bytes, merge=len).is_loaded

    with start_member("a", "127.0.0.1:0", leave_linger=0.0) as a:
        in_other_thread(use, a.within(PATIENCE))
        in_other_thread(a.close)
        assert not a.is_running


def test_a_view_neither_closes_its_member_nor_shares_its_timeout():
    with start_member("a", "127.0.0.1:0", leave_linger=0.0) as a:
        view = BlockingCluster.view_of(a)
        for borrowed in (view, view.within(PATIENCE)):
            with pytest.raises(ValueError, match="in the block"), borrowed:
                raise ValueError("in the block")
            with pytest.raises(LocalProtocolError, match="cannot close its member"):
                borrowed.close()

        expired = a.within(-1)
        with pytest.raises(TimeoutError):
            expired.wait_member("nobody")
        for unlimited in (a, expired.within(None), expired.within(math.inf)):
            assert unlimited.wait_member("a").state == "alive"


def test_a_view_in_the_members_loop_warns_once_and_refuses_to_wait_for_that_loop(caplog):
    async def repeat(question):
        yield question.payload

    async def main(a):
        a.answers("forever")(forever)
        a.answers("repeat")(repeat)
        view = BlockingCluster.view_of(a).within(PATIENCE)
        in_other_thread(view.wait_member, "a")
        assert caplog.messages == []
        for _ in range(2):
            view.wait_member("a")
            assert len(caplog.messages) == 1

        with pytest.raises(RuntimeError):
            view.ask("a", "forever")
        with pytest.raises(RuntimeError), view.ask_all({}, "forever") as replies:
            next(replies)
        with pytest.raises(RuntimeError), view.stream("a", "repeat") as items:
            next(items)

    caplog.set_level("WARNING")
    run_alone("asyncio", main)


def test_a_thread_refuses_a_function_that_it_cannot_call():
    class AsyncCallable:
        async def __call__(self):
            pass

    for function in (forever, AsyncCallable(), None):
        with pytest.raises(TypeError, match="must be a plain function"):
            ThreadBackend().job_function(function, (), None)


def test_a_member_that_an_error_has_stopped_fails_its_probes_while_its_thread_runs_on():
    driver = SimpleNamespace(turn_error=OSError)
    thread = SimpleNamespace(read=lambda *_: (), _unavailable=None)
    proxy = BlockingCluster(thread, SimpleNamespace(_driver=driver), None)
    assert not proxy.is_running
    with pytest.raises(ClusterStoppedError, match="OSError"):
        proxy.members()


def test_a_member_on_trio_has_no_blocking_view():
    async def main(a):
        with pytest.raises(TypeError, match="expected a member from start_member"):
            BlockingCluster.view_of(a)

    run_alone("trio", main)


def test_each_property_of_a_proxy_reads_the_property_of_that_name():
    names = ["local", "config", "version", "health_score", "reached", "is_ready", "is_isolated"]
    inside = SimpleNamespace(**{name: name for name in names})
    thread = SimpleNamespace(read=lambda function: function())
    proxy = BlockingCluster(thread, inside, None)
    assert [getattr(proxy, name) for name in names] == names


def test_a_proxy_has_every_public_attribute_and_wraps_the_method_of_that_name():
    pairs = {
        proxies.ClusterProxy: Cluster,
        proxies.BlockingState: proxies.ClusterState,
        proxies.BlockingShared: proxies.ClusterShared,
        proxies.BlockingKeys: proxies.ClusterKeys,
    }
    for proxy, original in pairs.items():
        for name in dir(original):
            if not name.startswith("_"):
                attribute = getattr(proxy, name)
                assert getattr(attribute, "__name__", name) == name
