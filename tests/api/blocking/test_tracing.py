"""Spans of calls and jobs on asyncio and threads."""

import asyncio
import threading
from functools import partial

import pytest
from opentelemetry import baggage, trace

from tests.spans import record_spans, with_baggage
from trio_gossip import AnswerError, Call, QuestionRefusedError, open_member, start_member

pytestmark = pytest.mark.sockets

HERE = "127.0.0.1:0"
TAGS = {"role": "w"}
PATIENCE = 30
CALL = "outer > client work > server work > inner"


@pytest.fixture
def spans():
    with record_spans() as recorded:
        yield recorded


def work(spans, _=None):
    with spans.span("inner"):
        return baggage.get_baggage("user")


def calls_of(member):
    return [
        partial(member.ask_json, "a"),
        partial(member.ask_any_json, TAGS),
        partial(member.ask_any_json, TAGS, wait=True),
        partial(member.ask_owner_json, "key"),
    ]


def test_calls_on_asyncio(spans):
    async def handle(_):
        return work(spans)

    async def main():
        async with asyncio.timeout(PATIENCE), open_member("a", HERE, tags=TAGS) as a:
            with with_baggage("user", "stale"):
                a.answers_json("work")(handle)
            with spans.span("outer"), with_baggage("user", "ann"):
                assert [await ask("work") for ask in calls_of(a)] == ["ann"] * 4
                async with a.ask_all_json(TAGS, "work") as replies:
                    assert [reply async for reply in replies] == [("a", "ann")]

    asyncio.run(main())
    assert spans.paths() == [CALL] * 5
    assert not spans.errors()


@pytest.mark.long
def test_suppressed_calls_have_no_client_span(spans):
    utils = pytest.importorskip("opentelemetry.instrumentation.utils")
    with start_member("a", HERE, tags=TAGS) as a:
        a.answers_json("work")(partial(work, spans))
        with spans.span("outer"), with_baggage("user", "ann"):
            with utils.suppress_instrumentation():
                assert [ask("work") for ask in calls_of(a)] == [None] * 4
                with a.ask_all_json(TAGS, "work") as replies:
                    assert list(replies) == [("a", None)]
            assert a.ask_json("a", "work") == "ann"
    assert sorted(spans.paths()) == [CALL] + ["server work > inner"] * 5


def test_calls_on_threads(spans):
    with start_member("a", HERE, tags=TAGS) as a:
        with with_baggage("user", "stale"):
            a.answers_json("work")(partial(work, spans))
        a.answers("relay")(lambda _: a.ask("a", "work", b"null"))
        with spans.span("outer"), with_baggage("user", "ann"):
            assert [ask("work") for ask in calls_of(a)] == ["ann"] * 4
            with a.ask_all_json(TAGS, "work") as replies:
                assert list(replies) == [("a", "ann")]
            assert a.ask_json("a", "relay") == "ann"
    nested = "outer > client relay > server relay > client work > server work > inner"
    assert spans.paths() == [nested, *[CALL] * 5]
    assert not spans.errors()


def test_a_call_that_leaves_the_fast_path_keeps_its_span(spans):
    async def main():
        async with asyncio.timeout(PATIENCE), open_member("a", HERE, tags=TAGS) as a:
            a.answers("work", limit=1)(lambda _: asyncio.sleep(0.05))
            a.answers("fail")(lambda _: 1 / 0)
            with spans.span("outer"):
                await asyncio.gather(*(a.ask_any(TAGS, "work", wait=True) for _ in range(3)))
            assert spans.paths() == ["outer > client work > server work"] * 3
            spans.clear()
            with pytest.raises(AnswerError):
                await a.ask("a", "fail")
            with pytest.raises(QuestionRefusedError):
                await a.ask_any("role=none", "work")

    asyncio.run(main())
    assert spans.paths() == ["client fail > server fail", "client work"]
    assert spans.errors() == {
        "server fail": "ZeroDivisionError",
        "client fail": "trio_gossip.AnswerError",
        "client work": "trio_gossip.QuestionRefusedError",
    }


def test_a_declared_error_on_asyncio_is_an_error_of_neither_span(spans):
    divide = Call("divide", int, float, errors=[ZeroDivisionError])

    async def handle(number):
        return 1 / number

    async def main():
        async with open_member("a", HERE) as a:
            a.answers(divide)(handle)
            with spans.span("outer"), pytest.raises(ZeroDivisionError):
                await a.ask("a", divide, 0, timeout=PATIENCE)

    asyncio.run(main())
    assert spans.paths() == ["outer > client divide > server divide"]
    assert not spans.errors()


def test_a_timeout_on_the_fast_path_is_a_cancellation(spans):
    done = threading.Event()
    with start_member("a", HERE) as a:
        a.answers_json("hang")(lambda _: done.wait(PATIENCE))
        with pytest.raises(TimeoutError):
            a.within(0.1).ask_json("a", "hang")
        assert spans.errors() == {"client hang": "cancelled"}
        done.set()


def test_jobs_on_asyncio(spans):
    async def job():
        work(spans)

    async def main():
        async with asyncio.timeout(PATIENCE), open_member("a", HERE) as a:
            with spans.span("outer"):
                await a.run_once("async", job)
                await a.run_once("plain", work, spans)

    asyncio.run(main())
    assert spans.paths() == ["job async > inner", "job plain > inner", "outer"]
    assert not spans.errors()


def test_jobs_on_threads(spans):
    done = threading.Event()
    with start_member("a", HERE) as a, spans.span("outer") as outer:
        a.run_once("here", work, spans)
        assert trace.get_current_span() is outer
        a.add_singleton("added", lambda: (work(spans), done.set()))
        assert done.wait(PATIENCE)
    assert spans.paths() == ["inner", "job here > inner", "outer"]
    assert not spans.errors()
