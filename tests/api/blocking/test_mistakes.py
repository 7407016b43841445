"""Common beginner mistakes without trio: each raises one clear error, and none hangs."""

import asyncio
import select

import pytest
import trio

from trio_gossip import AnswerError, Config, LocalProtocolError, open_member, start_member

pytestmark = pytest.mark.sockets

HERE = "127.0.0.1:0"
SOON = 30


@pytest.fixture(scope="module")
def a():
    with start_member("a", HERE) as cluster:
        yield cluster


async def later(question):
    return b""


def at_once(question):
    return b""


@pytest.mark.parametrize(
    ("call", "text"),
    [
        (lambda a: a.answers("x")(later), "later .* must be a plain function"),
        (lambda a: a.answers(at_once), "at_once .* is not a valid handler name"),
        (lambda a: a.run_while_owner("x", later, None), "later .* must be a plain function"),
        (lambda a: a.within(0.01).wait_member("b"), r"Cluster\.wait_member took longer than 0\.01"),
        (lambda a: a.ping(), r"Cluster\.ping\(\) missing .* 'member'"),
        (lambda a: start_member("b", HERE, []), "too many positional arguments"),
        (lambda a: start_member("b", HERE, config={}, port=1), "unexpected keyword .* 'port'"),
        (lambda a: start_member("b", HERE, config=3), "must be a Config, not int"),
        (lambda a: asyncio.run(anext(a.events())), "needs a plain 'for'"),
        (lambda a: asyncio.run(a.ask_all("", "x").__aenter__()), "needs a plain 'with'"),
    ],
)
def test_misuse_of_the_blocking_api_raises_a_clear_error(a, call, text):
    with pytest.raises((TypeError, TimeoutError, LocalProtocolError), match=text):
        call(a)


def test_entering_the_block_of_a_stopped_member_raises():
    with start_member("b", HERE) as b:
        pass
    with pytest.raises(LocalProtocolError, match="has stopped"), b:
        raise AssertionError("the block must not be entered")


def test_features_unsupported_on_memberlists_wire_raise_on_attribute_access():
    with start_member("b", HERE, config=Config.lan(name="b", wire="memberlist")) as b:
        for name in ("state", "shared", "keys"):
            with pytest.raises(LocalProtocolError, match="memberlist's wire has no"):
                getattr(b, name)


def test_starting_under_gevent_patching_raises_an_error_that_names_gevent(monkeypatch):
    for name in ("epoll", "kqueue"):  # as its monkey.patch_all does
        monkeypatch.delattr(select, name, raising=False)
    with pytest.raises(RuntimeError, match="gevent"):
        start_member("b", HERE)


def test_misuse_of_the_asyncio_api_raises_a_clear_error():
    async def main():
        async with open_member("b", HERE) as b:
            with pytest.raises(TypeError, match="needs 'async for'"):
                next(b.events())
            with pytest.raises(TypeError, match="needs 'async with'"), b.ask_all("", "x"):
                raise AssertionError("the block must not be entered")
            with pytest.raises(TypeError, match="expected an async function, not NoneType"):
                b.answers("x")(None)
            b.answers("x")(at_once)
            with pytest.raises(AnswerError, match="at_once must be an async function"):
                await b.ask("b", "x")
            with pytest.warns(RuntimeWarning, match=r"'Cluster\.leave' was never awaited"):
                b.leave()
            assert b.is_running
            assert b.local.is_active, "a leave that is not awaited must not start"

    asyncio.run(asyncio.wait_for(main(), SOON))


async def test_a_trio_cluster_rejects_calls_from_other_threads_and_keeps_running():
    async with open_member("b", HERE) as b:
        events = b.events()
        calls = [
            lambda: b.state.set("x", b""),
            lambda: b.broadcast(b"x"),
            lambda: b.explain("b"),
            b.events,
            b.state.changes,
            lambda: trio.run(b.ping, "b"),
            lambda: trio.run(b.wait_member, "c"),
            lambda: trio.run(b.leave),
            lambda: trio.run(b.ask, "b", "x"),
            lambda: trio.run(anext, events),
        ]
        for call in calls:
            with trio.fail_after(SOON), pytest.raises(RuntimeError, match="use start_member"):
                await trio.to_thread.run_sync(call, abandon_on_cancel=True)
        assert await b.ping("b") >= 0
