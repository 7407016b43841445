"""Streaming calls between two members, on trio, asyncio and threads."""

import asyncio
import itertools
import threading
from contextlib import AsyncExitStack

import pytest
import trio

from tests.api.typed.backends import TAG, collect, get, reading, run, serve
from tests.api.typed.game import GOOD, MOVE
from tests.spans import record_spans
from trio_gossip import (
    AnswerError,
    BlockingCluster,
    CallTimeoutError,
    ClusterStoppedError,
    GossipError,
    LocalProtocolError,
    MemberGoneError,
    StreamCall,
    current_caller,
    open_member,
)

__all__ = ["run"]

COUNT = StreamCall("count", int, int | None, errors=[KeyError])


def current_runner():
    if threading.current_thread() is not threading.main_thread():
        return threading.current_thread()
    return trio.lowlevel.current_task() if trio.lowlevel.in_trio_task() else asyncio.current_task()


@pytest.mark.long
def test_each_method_yields_all_items_in_order(run):
    def count(end):
        yield from [None, 1, 2][:end]

    async def scene(a, b):
        serve(b, COUNT, count)
        for member in (a, b):
            assert await collect(member, "stream", "b", COUNT, 3) == [None, 1, 2]
            assert await collect(member, "stream_any", TAG, COUNT, 2, wait=True) == [None, 1]
            assert await collect(member, "stream_any", TAG, COUNT, 1) == [None]
            assert await collect(member, "stream_owner", "key", COUNT, 0, tag=TAG) == []

    run(scene)


@pytest.mark.long
def test_a_plain_name_streams_more_bytes_than_a_buffer_holds(run):
    large = [bytes([each]) * 50_000 for each in range(30)]

    def parts(question):
        yield from (question.payload, b"", current_caller().encode(), *large)

    async def scene(a, b):
        serve(b, "parts", parts)
        assert await collect(a, "stream", "b", "parts", b"hi") == [b"hi", b"", b"a", *large]

    run(scene)


@pytest.mark.long
def test_an_error_follows_the_items_and_never_becomes_an_end(run):
    def fail(kind):
        yield 1
        if kind < 2:
            raise (KeyError, OSError)[kind]("no")
        yield "no number"

    async def scene(a, b):
        serve(b, COUNT, fail)
        for kind, error in enumerate((KeyError, AnswerError, AnswerError)):
            async with reading(a, "stream", "b", COUNT, kind) as read:
                assert await read() == 1
                for _ in range(2):
                    with pytest.raises(error):
                        await read()

    run(scene)


@pytest.mark.long
def test_an_item_that_does_not_fit_ends_the_stream(run):
    def parts(_):
        yield from (b"1", b"[]", b"3")

    async def scene(a, b):
        serve(b, COUNT.name, parts)
        async with reading(a, "stream", "b", COUNT, 0) as read:
            assert await read() == 1
            for _ in range(2):
                with pytest.raises(AnswerError, match="count"):
                    await read()

    run(scene)


@pytest.mark.long
def test_leaving_the_block_closes_the_generator_where_it_ran(run):
    runners = []

    def endless(_):
        runners.append(current_runner())
        try:
            yield from itertools.repeat(bytes(10_000))
        finally:
            runners.append(current_runner())

    async def scene(a, b):
        serve(b, "endless", endless)
        async with reading(a, "stream", "b", "endless") as read:
            await read()
            await get(a.ask("b", MOVE, GOOD))
            assert len(runners) == 1
        with pytest.raises(LocalProtocolError, match="block"):
            await read()
        while len(runners) < 2:
            await get(a.ask("b", MOVE, GOOD))
        assert runners[0] is runners[1]

    run(scene)


@pytest.mark.long
def test_an_item_arrives_at_once_and_a_timeout_ends_a_quiet_stream(run):
    ended = threading.Event()

    def in_thread(_):
        yield 1
        ended.wait()

    async def in_task(_):
        yield 1
        await (trio if trio.lowlevel.in_trio_task() else asyncio).Event().wait()

    async def scene(a, b):
        b.answers(COUNT)(in_thread if isinstance(b, BlockingCluster) else in_task)
        try:
            async with reading(a, "stream", "b", COUNT, 0) as read:
                assert await read() == 1
            with pytest.raises(CallTimeoutError):
                await collect(a, "stream", "b", COUNT, 0, timeout=0.05)
        finally:
            ended.set()

    run(scene)


@pytest.mark.long
def test_a_mistake_fails_at_the_call_that_made_it(run):
    def one(_):
        yield 1

    async def scene(a, b):
        with pytest.raises(TypeError, match="generator"):
            b.answers(COUNT)(get)
        with pytest.raises(TypeError, match="StreamCall"):
            serve(a, MOVE, one)
        serve(b, COUNT, one)
        with pytest.raises(TypeError, match="use stream"):
            await get(a.ask("b", COUNT, 1))
        with pytest.raises(GossipError, match="stream"):
            await get(a.ask("b", COUNT.name, b"1"))
        for error, text, args, options in [
            (TypeError, "use ask", ("b", MOVE, GOOD), {}),
            (TypeError, "request", ("b", COUNT, "one"), {}),
            (TypeError, "again", ("b", COUNT, 1), {"again": True}),
            (GossipError, "stream", ("b", MOVE.name), {}),
            (MemberGoneError, "nobody", ("nobody", COUNT, 1), {}),
        ]:
            with pytest.raises(error, match=text):
                await collect(a, "stream", *args, **options)

    run(scene)


@pytest.mark.long
@pytest.mark.parametrize("run", ["trio", "asyncio"], indirect=True)
def test_a_handler_may_relay_a_stream_and_make_calls(run):
    def count(end):
        yield from range(end)

    async def scene(a, b):
        serve(b, COUNT, count)

        @a.answers(COUNT)
        async def relay(end):
            async with a.stream("b", COUNT, end) as items:
                async for item in items:
                    await a.ask("b", MOVE, GOOD)
                    yield item

        assert await collect(a, "stream", "a", COUNT, 3) == [0, 1, 2]

    run(scene)


@pytest.mark.long
@pytest.mark.parametrize("run", ["trio", "asyncio"], indirect=True)
def test_a_reader_whose_member_stops_gets_an_error(run):
    def endless(_):
        yield from itertools.repeat(bytes(100_000))

    async def scene(_, b):
        serve(b, "endless", endless)
        async with AsyncExitStack() as stack:
            async with open_member("c", join=["b"], drain_timeout=0.1) as c:
                items = await stack.enter_async_context(c.stream("b", "endless"))
                await anext(items)
            with pytest.raises(ClusterStoppedError):
                _ = [each async for each in items]

    run(scene)


@pytest.mark.parametrize("run", ["asyncio"], indirect=True)
def test_a_second_reader_is_refused_and_a_cancelled_read_loses_nothing(run):
    async def scene(a, b):
        @b.answers(COUNT)
        async def late(number):
            await asyncio.sleep(1)
            yield number

        async with a.stream("b", COUNT, 7) as items:
            first = asyncio.ensure_future(anext(items))
            await asyncio.wait([first], timeout=0.5)
            with pytest.raises(LocalProtocolError, match="already reading"):
                await anext(items)
            first.cancel()
            await asyncio.wait([first])
            assert [each async for each in items] == [7]

    run(scene)


@pytest.mark.long
@pytest.mark.parametrize("run", ["asyncio"], indirect=True)
def test_a_paused_generator_whose_own_timeout_passes_fails_the_stream(run):
    async def scene(a, b):
        closed = asyncio.Event()

        @b.answers("limited")
        async def limited(_):
            try:
                async with asyncio.timeout(1):
                    yield bytes(100_000)
            finally:
                closed.set()

        async with a.stream("b", "limited") as items:
            await closed.wait()
            with pytest.raises(AnswerError):
                _ = [each async for each in items]

    run(scene)


@pytest.mark.long
@pytest.mark.parametrize("run", ["trio", "asyncio"], indirect=True)
@pytest.mark.parametrize(("name", "payload"), [(COUNT, 0), ("plain", b"")])
def test_a_bad_item_from_inside_a_task_group_is_reported_as_such(run, name, payload):
    async def wrong(_):
        async with trio.open_nursery() if trio.lowlevel.in_trio_task() else asyncio.TaskGroup():
            yield "text"

    async def scene(a, b):
        b.answers(name)(wrong)
        with pytest.raises(AnswerError, match="TypeError"):
            await collect(a, "stream", "b", name, payload)

    run(scene)


@pytest.mark.long
@pytest.mark.parametrize("run", ["trio", "asyncio"], indirect=True)
def test_a_generator_that_yields_while_it_is_cancelled_frees_its_slot(run):
    async def endless(_):
        try:
            yield 1
            await (trio if trio.lowlevel.in_trio_task() else asyncio).Event().wait()
        finally:
            yield None

    async def scene(a, b):
        b.answers(COUNT, limit=1)(endless)
        for _ in range(2):
            async with a.stream_any(TAG, COUNT, 0, wait=True, timeout=5) as items:
                assert await anext(items) == 1

    run(scene)


@pytest.mark.long
def test_a_stream_is_one_span_between_those_of_the_program(run):
    def count(total):
        with spans.span("model"):
            yield from range(total)

    async def scene(a, b):
        serve(b, COUNT, count)
        with spans.span("request"):
            assert await collect(a, "stream_any", TAG, COUNT, 3) == [0, 1, 2]

    with record_spans() as spans:
        run(scene)
    assert spans.paths() == ["request > client count > server count > model"]
