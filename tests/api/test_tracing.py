"""Spans of calls and jobs on trio, in virtual time."""

from contextlib import suppress
from functools import partial

import pytest
import trio
from opentelemetry import baggage, context, propagate
from opentelemetry.baggage.propagation import W3CBaggagePropagator
from opentelemetry.sdk.trace import SpanProcessor
from opentelemetry.trace import SpanKind, StatusCode

from tests.spans import record_spans, with_baggage
from trio_gossip import AnswerError, Call, JobFailedError, QuestionRefusedError, open_member
from trio_gossip._runtime.rpc import client
from trio_gossip.services._rpc.channel import CHUNK_BYTES
from trio_gossip.services._rpc.trace_context import (
    CONTEXT_BYTES_MAX,
    decode_context,
    encode_context,
)
from trio_gossip.testing import GossipNetwork
from trio_gossip.tracing import TrioGossipInstrumentor

TAG = "role=worker"


@pytest.fixture
def spans():
    with record_spans() as recorded:
        yield recorded


@pytest.fixture
async def members(gossip_network, spans):
    async with gossip_network.clusters("a", "b", "c") as found:
        with spans.span("startup"), with_baggage("user", "stale"):
            for each in found[1:]:
                each.update_tags({"role": "worker"})
                register(each, spans)
        await trio.sleep(2)
        spans.clear()
        yield found


def register(member, spans):
    @member.answers("work")
    async def work(question):
        with spans.span("inner"):
            return str(baggage.get_baggage("user")).encode()

    @member.answers("sleep", limit=1)
    async def sleep(question):
        await trio.sleep(float(question.payload))
        return member.local.name.encode()

    @member.answers("fail")
    async def fail(question):
        raise KeyError("no")


def counter(member, name):
    return member.statistics().engine.counters.get(name, 0)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["ask", "any", "waiting", "owner"])
async def test_a_call_is_a_client_span_and_a_server_span(members, spans, kind):
    a = members[0]
    ask = {
        "ask": partial(a.ask, "b"),
        "any": partial(a.ask_any, TAG),
        "waiting": partial(a.ask_any, TAG, wait=True),
        "owner": partial(a.ask_owner, "key", tag=TAG),
    }[kind]
    with spans.span("outer"), with_baggage("user", "Zoë"):
        assert await ask("work") == "Zoë".encode()
    assert spans.paths() == ["outer > client work > server work > inner"]
    caller, server = spans.of(SpanKind.CLIENT)[0], spans.of(SpanKind.SERVER)[0]
    callee = next(
        m.local for m in members if m.local.name == server.attributes["trio_gossip.member"]
    )
    assert caller.attributes == {
        "rpc.system.name": "trio_gossip",
        "rpc.method": "work",
        "rpc.status_code": "answered",
        "server.address": callee.address.host,
        "server.port": callee.address.port,
        "trio_gossip.member": callee.name,
    }
    assert server.attributes == {**caller.attributes, "trio_gossip.caller": "a"}
    assert not spans.errors()


@pytest.mark.long
async def test_ask_all_has_a_pair_of_spans_for_each_member(members, spans):
    with spans.span("outer"):
        async with members[0].ask_all(TAG, "work") as replies:
            assert [answer async for _, answer in replies] == [b"None"] * 2
    assert spans.paths() == ["outer > client work > server work > inner"] * 2


@pytest.mark.long
async def test_a_nested_call_continues_the_trace(members, spans):
    a, b, _ = members
    b.answers("relay")(lambda _: b.ask("c", "work"))
    with with_baggage("user", "ann"):
        assert await a.ask("b", "relay") == b"ann"
    assert spans.paths() == ["client relay > server relay > client work > server work > inner"]


@pytest.mark.long
async def test_one_client_span_covers_refusals_and_the_wait_for_a_slot(members, spans):
    a, b, c = members
    async with trio.open_nursery() as nursery:
        nursery.start_soon(b.ask, "b", "sleep", b"2")
        nursery.start_soon(c.ask, "c", "sleep", b"9")
        await trio.sleep(1)
        with spans.span("outer"):
            assert await a.ask_any(TAG, "sleep", b"0", wait=True) == b"b"
        assert spans.of(SpanKind.CLIENT)[-1].attributes["trio_gossip.member"] == "b"
    assert [p for p in spans.paths() if "outer" in p] == ["outer > client sleep > server sleep"]
    assert not spans.errors()


@pytest.mark.long
async def test_a_failed_handler_is_an_error_of_both_spans(members, spans):
    with pytest.raises(AnswerError):
        await members[0].ask("b", "fail")
    assert spans.errors() == {"server fail": "KeyError", "client fail": "trio_gossip.AnswerError"}
    assert "in fail" in spans.of(SpanKind.SERVER)[0].events[0].attributes["exception.stacktrace"]


class OutOfStockError(Exception):
    pass


@pytest.mark.long
async def test_a_declared_error_is_an_error_of_neither_span(members, spans):
    a, b, _ = members
    order = Call("order", int, int, errors=[OutOfStockError])

    @b.answers(order)
    async def handle(_):
        raise OutOfStockError

    with pytest.raises(OutOfStockError):
        await a.ask("b", order, 1, timeout=5)
    assert spans.paths() == ["client order > server order"]
    assert spans.attributes("rpc.status_code") == ["declared"] * 2
    assert not spans.errors()


@pytest.mark.long
async def test_a_call_that_reaches_no_member_has_a_client_span(members, spans):
    with pytest.raises(QuestionRefusedError):
        await members[0].ask_any("role=none", "work")
    assert spans.errors() == {"client work": "trio_gossip.QuestionRefusedError"}


@pytest.mark.long
def test_a_starting_owner_without_the_handler_leaves_no_error(spans):
    async def scene():
        async with open_member("b") as b, open_member("a", join=["b"]) as a:
            register(b, spans)
            key = next(k for k in map(str, range(99)) if a.owners(k)[0].name == "a")
            await a.ask_owner(key, "work")

    GossipNetwork().run(scene)
    assert not spans.errors()
    assert "refused" in spans.attributes("rpc.status_code")


@pytest.mark.long
async def test_a_timeout_is_an_error_of_the_client_span_only(members, spans):
    with pytest.raises(TimeoutError):
        await members[0].ask("b", "sleep", b"9", timeout=1)
    await trio.sleep(1)
    assert spans.paths() == ["client sleep > server sleep"]
    assert spans.errors() == {"client sleep": "trio_gossip.CallTimeoutError"}
    assert "timed_out" in spans.attributes("rpc.status_code")


@pytest.mark.long
async def test_interleaved_requests_of_any_size_keep_their_own_contexts(members, spans):
    a = members[0]
    sizes = [a.config.message_bytes_max, *(CHUNK_BYTES * n + 1 for n in range(9)), CHUNK_BYTES]
    answers = {}

    async def call(size):
        with with_baggage("user", str(size)):
            answers[size] = int(await a.ask_any(TAG, "work", bytes(size), wait=True))

    async with trio.open_nursery() as nursery:
        for size in sizes:
            nursery.start_soon(call, size)
    assert answers == {size: size for size in sizes}
    assert spans.paths() == ["client work > server work > inner"] * len(sizes)


@pytest.mark.long
async def test_a_suppressed_call_does_not_get_the_context_of_a_refused_one(members, spans):
    a = members[0]
    with with_baggage("user", "ann"), pytest.raises(QuestionRefusedError):
        await a.ask("b", "unknown")
    token = context.attach(context.set_value(context._SUPPRESS_INSTRUMENTATION_KEY, True))
    assert await a.ask("b", "work") == b"None"
    context.detach(token)
    assert spans.paths() == ["client unknown", "server work > inner"]


@pytest.mark.long
async def test_calls_are_traced_without_the_private_key_for_suppression(
    members, spans, monkeypatch
):
    monkeypatch.delattr(context, "_SUPPRESS_INSTRUMENTATION_KEY")
    await members[0].ask("b", "work")
    assert "client work > server work > inner" in spans.paths()


@pytest.mark.long
async def test_a_call_does_not_get_the_context_of_a_refused_one(members, spans, monkeypatch):
    a = members[0]
    with with_baggage("user", "ann"), pytest.raises(QuestionRefusedError):
        await a.ask("b", "unknown")
    monkeypatch.setattr("opentelemetry.propagate.inject", lambda *_: None)
    assert await a.ask("b", "work") == b"None"
    assert spans.paths() == ["client unknown", "client work", "server work > inner"]


@pytest.mark.long
async def test_a_long_field_is_dropped_and_counted(members, spans, monkeypatch):
    def inject(self, carrier, *args, **kwargs):
        carrier["baggage"] = "user=" + "x" * CONTEXT_BYTES_MAX

    monkeypatch.setattr(W3CBaggagePropagator, "inject", inject)
    assert await members[0].ask("b", "work") == b"None"
    assert spans.paths() == ["client work > server work > inner"]
    assert counter(members[0], "ask_context_dropped") == 1


@pytest.mark.long
async def test_a_server_ignores_and_counts_a_long_context(members, spans, monkeypatch):
    a, b, _ = members
    padded = lambda *args: encode_context(*args) + bytes(CONTEXT_BYTES_MAX)  # noqa: E731
    monkeypatch.setattr(client, "encode_context", padded)
    await a.ask("b", "work")
    assert spans.paths() == ["client work", "server work > inner"]
    assert counter(b, "asked_context_dropped") == 1


def test_the_encoding_of_a_context():
    dropped = []
    data = encode_context(258, {"a": "1:2", "b": "x\nc:y"}, dropped.append)
    assert (data, dropped) == (b"\0\0\0\0\0\0\1\2a:1:2\n", ["ask_context_dropped"])
    assert decode_context(258, data + b"\xff\n\n") == {"a": "1:2"}
    assert decode_context(259, data) == decode_context(258, b"") == {}


@pytest.mark.long
@pytest.mark.parametrize("broken", ["on_start", "on_end", "inject", "extract"])
async def test_an_error_in_opentelemetry_is_only_logged(
    members, spans, monkeypatch, caplog, broken
):
    def fail(*args, **kwargs):
        raise OSError("broken")

    processor = SpanProcessor()
    spans.provider.add_span_processor(processor)
    monkeypatch.setattr(processor if broken.startswith("on_") else propagate, broken, fail)
    assert await members[0].ask("b", "sleep", b"0") == b"b"
    await members[0].run_once("job", trio.sleep, 0)
    assert "OSError: broken" in caplog.text  # newer SDKs catch a processor's error themselves


@pytest.mark.long
async def test_uninstrument_ends_open_spans_and_starts_no_more(members, spans):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(members[0].ask, "b", "sleep", b"2")
        await trio.sleep(1)
        TrioGossipInstrumentor().uninstrument()
        await members[0].ask("c", "sleep", b"0")
    assert spans.paths() == ["client sleep > server sleep"]
    assert not TrioGossipInstrumentor().is_instrumented_by_opentelemetry


@pytest.mark.long
async def test_a_second_instrument_keeps_the_provider(members, spans, caplog):
    TrioGossipInstrumentor().instrument(skip_dep_check=True)
    await members[0].ask("b", "sleep", b"0")
    assert spans.paths() == ["client sleep > server sleep"]
    assert "already on" in caplog.text


@pytest.mark.long
async def test_each_run_of_a_job_is_the_root_of_a_trace(members, spans):
    a = members[0]
    with spans.span("startup"):
        a.add_every("sweep", 10, a.ask, "b", "work")
    await trio.sleep(35)
    runs = [path for path in spans.paths() if path != "startup"]
    assert len(runs) >= 3
    assert set(runs) == {"job sweep > client work > server work > inner"}
    assert not spans.errors()


@pytest.mark.long
@pytest.mark.parametrize(("seconds", "error"), [(-1, "ValueError"), (99, "timed_out")])
async def test_a_failed_run_has_the_error_status(members, spans, seconds, error):
    with suppress(JobFailedError):
        await members[0].run_once("migrate", trio.sleep, seconds, attempts=1, timeout=9)
    assert spans.errors() == {"job migrate": error}


@pytest.mark.long
async def test_a_run_that_is_stopped_has_no_error(gossip_network, spans):
    async with gossip_network.clusters("a") as (a,):
        a.add_every("lead", 20, trio.sleep_forever)
        await trio.sleep(30)
    (run,) = spans.of(SpanKind.INTERNAL)
    assert run.attributes["trio_gossip.job.outcome"] == "interrupted"
    assert run.status.status_code is StatusCode.UNSET
