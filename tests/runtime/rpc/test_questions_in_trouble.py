"""RPC failures in virtual time: handler errors, floods, bad peers, partitions and pauses."""

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import AnswerError, LocalProtocolError, PeerUnreachableError, QuestionRefusedError
from trio_gossip.codec import NativeCodec
from trio_gossip.codec import messages as wire

CODEC = NativeCodec()


@pytest.fixture
async def members(gossip_network):
    """Yield two members. The second has handlers that echo, block forever or misbehave."""
    async with gossip_network.clusters("a", "b") as (a, b):
        b.notes = []
        register_handlers(b)
        await gossip_network.run_for(1)
        yield a, b


def register_handlers(b):
    @b.answers("echo", limit=10_000)
    async def echo(question):
        return question.payload

    @b.answers("hold", limit=2)
    async def hold(question):
        try:
            await trio.sleep_forever()
        finally:
            b.notes.append("stopped")

    @b.answers("fails")
    async def fails(question):
        raise UnprintableError

    @b.answers("text")
    async def text(question):
        return "no bytes"

    @b.answers("plain")
    def plain(question):
        return b"nothing to await"

    @b.answers("fails twice")
    async def fails_twice(question):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.sleep_forever)
            try:
                await trio.sleep_forever()
            finally:
                b.notes.append("failed")
                raise ValueError("while it was cancelled")


class UnprintableError(Exception):
    def __str__(self):
        raise RuntimeError("no text either")


def counters(member):
    found = member.statistics().engine.counters
    return {name: count for name, count in found.items() if name.startswith("ask")}


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "error"),
    [
        ("fails", "UnprintableError"),
        ("text", "must be bytes, not str"),
        ("plain", "an async function"),
        ("plain", "returned bytes, which cannot be awaited. Define the handler with 'async def'"),
    ],
)
async def test_a_misbehaving_handler_fails_only_its_own_call(members, name, error):
    a, b = members
    with pytest.raises(AnswerError, match=error):
        await a.ask("b", name)
    assert await a.ask("b", "echo", b"still") == b"still"
    assert counters(b) == {"asked_raised": 1, "asked_answered": 1}


@pytest.mark.long
async def test_a_handler_that_raises_on_cancellation_does_not_affect_later_calls(
    gossip_network, members, nursery
):
    a, b = members
    with trio.move_on_after(1):
        await a.ask("b", "fails twice")
    await gossip_network.run_for(1)
    assert await a.ask("b", "echo", b"still") == b"still"
    async with gossip_network.cluster("c", join=["a"]) as c:
        nursery.start_soon(expect_lost_call, c, "fails twice")
        await gossip_network.run_for(1)
        await gossip_network.crash("c")
    await gossip_network.run_for(1)
    assert b.notes == ["failed", "failed"]
    assert await a.ask("b", "echo", b"still") == b"still"


async def expect_lost_call(member, name):
    with pytest.raises((PeerUnreachableError, LocalProtocolError)):
        await member.ask("b", name)


@pytest.mark.long
async def test_a_hanging_handler_occupies_only_its_own_slots(gossip_network, members):
    a, b = members
    async with trio.open_nursery() as nursery:
        for _ in range(2):
            nursery.start_soon(a.ask, "b", "hold")
        await gossip_network.run_for(100)
        with pytest.raises(QuestionRefusedError, match="busy"):
            await a.ask("b", "hold")
        assert await a.ask("b", "echo", b"still") == b"still"
        nursery.cancel_scope.cancel()
    await gossip_network.run_for(1)
    assert b.notes == ["stopped", "stopped"]
    assert counters(b) == {"asked_busy": 1, "asked_answered": 1, "asked_withdrawn": 2}


@pytest.mark.long
async def test_a_burst_of_calls_is_served_up_to_the_limit_and_the_rest_rejected(
    gossip_network, members, nursery
):
    a, b = members
    ended = []

    async def ask(number):
        try:
            ended.append(await a.ask("b", "echo", b"%d" % number))
        except LocalProtocolError:
            ended.append("too many")

    for number in range(5000):
        nursery.start_soon(ask, number)
    await gossip_network.run_for(10)
    assert len(ended) == 5000
    assert ended.count("too many") == counters(a)["ask_full"] == 5000 - 4096
    assert b.health_score == a.health_score == 0


@pytest.mark.long
async def test_large_calls_in_both_directions_do_not_deadlock(gossip_network, members, nursery):
    a, b = members
    a.answers("echo")(lambda question: identity(question.payload))
    payload, ended = bytes(4 << 20), []

    async def ask(caller, target):
        assert await caller.ask(target, "echo", payload) == payload
        ended.append(target)

    for _ in range(4):
        nursery.start_soon(ask, a, "b")
        nursery.start_soon(ask, b, "a")
    await gossip_network.run_for(100)
    assert sorted(ended) == ["a"] * 4 + ["b"] * 4


async def identity(payload):
    return payload


# -- malicious peers -------------------------------------------------------------------------------


async def connect_and_send(network, member, *frames):
    """Open an RPC connection as a client, send ``frames``, and return the stream."""
    stream = await network.transport("liar").open_stream(member.local.address)
    await stream.send_all(CODEC.encode_frame(wire.ServiceRequest("liar", "b", 3, b"")))
    accepted = wire.ServiceAnswer(member.local.life.to_bytes(8, "big"))
    assert await stream.receive_some() == CODEC.encode_frame(accepted)
    await stream.send_all(b"".join(map(CODEC.encode_frame, frames)))
    return stream


VIOLATIONS = {
    "duplicate call number": [wire.Ask(1, "hold", b""), wire.Ask(1, "hold", b"")],
    "response from a caller": [wire.Answer(1, 0, b"")],
    "more data than announced": [wire.Ask(1, "hold", b"x", 1), wire.Piece(1, b"xyz")],
    "empty chunk": [wire.Ask(1, "hold", b"x", 1), wire.Piece(1, b"")],
    "duplicate slot request": [wire.AwaitPlace(1, "none", 1), wire.AwaitPlace(1, "none", 1)],
    "request larger than reserved": [wire.AwaitPlace(1, "hold", 1), wire.Ask(1, "hold", b"long")],
    "frame of another protocol": [wire.MessageAck()],
}


@pytest.mark.long
@pytest.mark.parametrize("violation", VIOLATIONS)
async def test_a_protocol_violation_closes_the_connection_and_is_logged(
    gossip_network, members, violation, caplog
):
    a, b = members
    stream = await connect_and_send(gossip_network, b, *VIOLATIONS[violation])
    while await stream.receive_some():
        pass
    assert counters(b)["asker_malformed"] == 1
    assert "RPC connection from liar: the peer violated the protocol" in caplog.text
    for _ in range(2):  # the slots are free again
        with trio.move_on_after(1):
            await a.ask("b", "hold")
    assert await a.ask("b", "echo", b"still") == b"still"


async def test_frames_for_unknown_calls_or_handlers_keep_the_connection_open(
    gossip_network, members
):
    _, b = members
    nonsense = [wire.Withdraw(7), wire.Piece(7, b"x"), wire.Ask(8, "none", b"", 1 << 31)]
    stream = await connect_and_send(gossip_network, b, *nonsense, wire.Ask(9, "echo", b"hi"))
    decoder = CODEC.stream_decoder(accepted=False)
    frames = []
    while len(frames) < 2:
        frames += decoder.feed_untrusted(await stream.receive_some())
    assert [(frame.number, frame.payload) for frame in frames] == [
        (8, b"no handler named 'none'"),
        (9, b"hi"),
    ]


@pytest.mark.long
async def test_a_caller_that_does_not_read_responses_is_disconnected(gossip_network, members):
    _, b = members
    requests = [wire.Ask(number, "echo", bytes(10_000)) for number in range(0, 800, 8)]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(connect_and_send, gossip_network, b, *requests)
        await gossip_network.run_for(30)
        assert b.statistics().streams == 0
        nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_bogus_responses_are_not_delivered_and_a_violation_fails_the_call(
    gossip_network, members, monkeypatch
):
    a, b = members

    async def serve_bogus_responses(source, opening, stream):
        frames = [wire.ServiceAnswer(b""), wire.Answer(99, 0, b"of nothing"), wire.Piece(1, b"x")]
        await stream.send_all(b"".join(map(CODEC.encode_frame, frames)))
        await trio.sleep(5)
        await stream.send_all(CODEC.encode_frame(wire.Answer(1, 0, b"", 1 << 31)))
        await trio.sleep_forever()

    monkeypatch.setattr(driver_of(b).features.rpc_server, "serve", serve_bogus_responses)
    with trio.move_on_after(1):
        await a.ask("b", "echo", b"1")
    with pytest.raises(PeerUnreachableError, match="violated the protocol"):
        await a.ask("b", "echo", b"2")


# -- partitions and pauses -------------------------------------------------------------------------


@pytest.mark.long
async def test_a_handler_is_cancelled_when_its_caller_is_partitioned(
    gossip_network, members, nursery
):
    a, b = members
    nursery.start_soon(expect_lost_call, a, "hold")
    await gossip_network.run_for(1)
    with gossip_network.partitioned("a", "b"):
        await gossip_network.run_for(30)
    assert b.notes == ["stopped"]


@pytest.mark.long
async def test_a_call_survives_a_short_pause_of_the_server(gossip_network, members):
    a, _ = members
    assert await a.ask("b", "echo", b"1") == b"1"
    with gossip_network.pause("b"):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(a.ask, "b", "echo", b"2")
            await gossip_network.run_for(3)
            gossip_network.resume("b")
    assert counters(a) == {"ask_answered": 2}


@pytest.mark.long
async def test_a_call_fails_unstarted_when_a_firewall_blocks_streams(gossip_network, members):
    a, b = members
    began = gossip_network.now
    closed = gossip_network.firewall(datagrams=True, target="b")
    with closed, pytest.raises(PeerUnreachableError) as caught:
        await a.ask("b", "echo")
    assert not caught.value.may_have_begun
    assert gossip_network.now - began < 11
    assert a.member("b").state == "alive"
    assert counters(b) == {}


@pytest.mark.long
async def test_an_error_with_a_note_is_reported_by_its_type_and_message(members):
    a, b = members

    @b.answers("noted")
    async def noted(question):
        error = KeyError("user-17")
        error.add_note("while reading the cache")
        raise error

    with pytest.raises(AnswerError, match=r"^b: KeyError: 'user-17'$"):
        await a.ask("b", "noted")


@pytest.mark.long
async def test_an_oversized_response_fails_only_its_own_call(gossip_network, members):
    _, b = members

    @b.answers("long")
    async def long(question):
        return bytes(200_000)

    async with (
        gossip_network.cluster("c", join="b", message_bytes_max=100_000) as c,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(c.ask, "b", "hold")
        with pytest.raises(AnswerError, match="200000 bytes: message_bytes_max is 100000"):
            await c.ask("b", "long")
        assert await c.ask("b", "echo", b"fine") == b"fine"
        assert b.notes == []
        nursery.cancel_scope.cancel()
