"""Application messages by packet and by stream, on-demand pings, and API misuse."""

import random

import pytest

from tests.engine.bench import UNPROBED, Bench, address_of, alive
from tests.engine.exchanging import refusal_of
from trio_gossip._model.addresses import Address
from trio_gossip._model.config.settings import Config
from trio_gossip._model.errors import (
    BroadcastRateError,
    ConfigError,
    LocalProtocolError,
    PeerUnreachableError,
    RemoteProtocolError,
)
from trio_gossip._model.events import Delivery, MemberUpdated, MessageReceived
from trio_gossip._model.failures import DialFailure, RefusalReason
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import (
    Ack,
    Broadcast,
    Dead,
    MessageAck,
    MessageChunk,
    MessageOpen,
    Ping,
    Refusal,
    StreamAck,
    UserMessage,
)
from trio_gossip.testing import Simulation


@pytest.mark.history(5, quick=0)
def test_broadcasts_reach_most_members_and_are_never_delivered_twice(gossip_seed):
    world = Simulation(gossip_seed, duplicate=0.3, reorder=0.3)
    names = [f"n{number}" for number in range(12)]
    for name in names:
        world.start(name)
        world.join(name, names[0])
    assert world.run_until(world.agree, 20.0)
    for number in range(10):
        payload = b"message %d" % number
        world.do("n3", "broadcast", payload)
        world.run(0.05)
    world.run(10.0)
    delivered = 0
    for name, process in world.processes.items():
        got = [event.payload for event in process.seen(MessageReceived)]
        assert len(got) == len(set(got)), "a broadcast was delivered twice"
        assert not got or name != "n3"
        delivered += len(got)
    # With the retransmit limit, a message reaches all members with a probability of 0.99, both in
    # theory and in memberlist. A member that misses one packet misses all the messages in it.
    assert 95 <= delivered <= 110


def test_a_broadcast_over_the_rate_limit_raises_without_side_effects():
    bench = Bench(broadcast_burst=5, broadcast_rate=2.0)
    bench.know("a", "b")
    for number in range(5):
        bench.do("broadcast", b"%d" % number)
    before = bench.engine.statistics().user_queue
    with pytest.raises(
        BroadcastRateError, match=r"limit exceeded: bursts of 5 and 2 per"
    ) as caught:
        bench.engine.broadcast(b"no", now=bench.now)
    assert caught.value.retry_after == 0.5
    assert bench.engine.statistics().user_queue == before
    assert bench.count("broadcast_refused") == 1
    bench.wait(caught.value.retry_after)
    bench.do("broadcast", b"later")
    bench.wait(5.0)
    gossiped = {message.payload for message in bench.messages(Broadcast)}
    assert gossiped == {b"0", b"1", b"2", b"3", b"4", b"later"}
    assert {message.counter for message in bench.messages(Broadcast)} == set(range(1, 7)), (
        "a rejected broadcast must leave no gap"
    )


def test_a_large_broadcast_costs_several_tokens_but_at_most_one_burst():
    bench = Bench(broadcast_burst=4, broadcast_rate=2.0)
    bench.do("broadcast", bytes(300))
    bench.do("broadcast", b"x")
    with pytest.raises(BroadcastRateError) as caught:
        bench.engine.broadcast(bytes(1000), now=bench.now)
    assert caught.value.retry_after == 2.0
    bench.wait(2.0)
    bench.do("broadcast", bytes(1000))


def test_a_broadcast_is_passed_on_unchanged_and_delivered_once():
    bench = Bench()
    bench.know("a", "b")
    bench.clear()
    message = Broadcast("a", 1, 3, b"payload")
    bench.receive("a", message)
    bench.receive("b", message)
    assert bench.seen(MessageReceived) == [MessageReceived("a", b"payload", Delivery.BROADCAST)]
    assert bench.count("broadcast_repeated") == 1
    bench.wait(0.5)
    assert message in bench.messages(Broadcast)


def test_a_datagram_is_sent_only_to_its_recipient():
    bench = Bench()
    bench.know("a")
    bench.clear()
    bench.do("send", "a", b"payload")
    [sent] = bench.sent
    assert (sent.address, sent.messages) == (address_of("a"), [UserMessage("me", b"payload")])
    bench.receive("a", UserMessage("a", b"answer"))
    assert bench.seen(MessageReceived) == [MessageReceived("a", b"answer", Delivery.DATAGRAM)]


def test_sending_a_datagram_to_a_failed_member_raises():
    bench = Bench()
    bench.know("a", "b")
    bench.receive("b", Dead(1, "a", "b"))
    with pytest.raises(LocalProtocolError, match="'a' is not an alive or suspect member"):
        bench.engine.send("a", b"x", now=bench.now)


def test_a_ping_measures_the_rtt_and_its_timeout_causes_no_suspicion():
    bench = Bench()
    bench.know("a")
    bench.clear()
    bench.do("ping", "a", token=3)
    ping = bench.messages(Ping)[0]
    bench.wait(0.125)
    bench.receive("a", Ack(ping.sequence))
    assert bench.results[3].result == pytest.approx(0.125)
    bench.do("ping", "a", token=4)
    bench.wait(0.51)
    assert isinstance(bench.results[4].error, PeerUnreachableError)
    assert bench.state("a") is MemberState.ALIVE
    assert bench.engine.health_score == 0


def test_an_abandoned_ping_produces_no_result():
    bench = Bench()
    bench.know("a")
    bench.do("ping", "a", token=3)
    bench.do("abandon", 3)
    bench.wait(0.6)
    assert not bench.results


def test_the_number_of_pending_probes_is_bounded(monkeypatch):
    monkeypatch.setattr("trio_gossip.engine._probe.OUTSTANDING_MAX", 3)
    bench = Bench(**UNPROBED)
    bench.know("a", "b")
    for token in range(1, 5):
        bench.do("ping", "a", token=token)
    assert isinstance(bench.results[4].error, PeerUnreachableError)
    assert bench.count("questions_full") == 1
    from trio_gossip.codec.messages import IndirectPing

    bench.receive("a", IndirectPing(1, "b", address_of("b"), "a", 500))
    bench.receive("b", alive("a", 5, address=address_of("c")))
    bench.do("leave", token=9)
    assert bench.count("questions_full") >= 4


def test_a_probe_is_skipped_when_the_probe_table_is_full(monkeypatch):
    monkeypatch.setattr("trio_gossip.engine._probe.OUTSTANDING_MAX", 0)
    bench = Bench()
    bench.know("a")
    bench.clear()
    bench.wait(3.0)
    assert not bench.messages(Ping)
    assert bench.state("a") is MemberState.ALIVE


def test_sequence_numbers_in_use_are_not_used_twice(monkeypatch):
    bench = Bench()
    bench.know("a")
    numbers = iter([7, 7, 8])

    class ScriptedRandom:
        def getrandbits(self, _):
            return next(numbers)

    monkeypatch.setattr(bench.engine._context, "rng", ScriptedRandom())
    bench.do("ping", "a", token=1)
    bench.do("ping", "a", token=2)
    assert [ping.sequence for ping in bench.messages(Ping)] == [7, 8]


def test_metadata_is_announced_with_the_next_incarnation():
    bench = Bench()
    bench.know("a")
    bench.do("update_meta", b"new")
    assert (bench.engine.local.meta, bench.engine.local.incarnation) == (b"new", 11)
    [event] = bench.seen(MemberUpdated)
    assert event.previous.meta == b""
    with pytest.raises(LocalProtocolError, match="513 bytes"):
        bench.engine.update_meta(bytes(513), now=bench.now)


def test_setting_the_same_metadata_again_is_no_update():
    bench = Bench()
    bench.know("a")
    bench.do("update_meta", b"new")
    version = bench.engine.version
    bench.do("update_meta", b"new")
    assert len(bench.seen(MemberUpdated)) == 1
    assert bench.engine.version == version


def test_metadata_that_does_not_fit_a_packet_with_the_name_is_rejected():
    bench = Bench(name="n" * 255, packet_limit=900)
    with pytest.raises(LocalProtocolError, match="do not fit"):
        bench.engine.update_meta(bytes(512), now=bench.now)


def test_misuse_of_the_engine_raises_before_anything_changes():
    bench = Bench()
    with pytest.raises(LocalProtocolError, match="has already been started"):
        bench.engine.start(now=bench.now)
    with pytest.raises(LocalProtocolError, match="backwards"):
        bench.engine.handle_timeout(now=bench.now - 1.0)

    from trio_gossip._model.config.settings import Config
    from trio_gossip.engine import Engine

    engine = Engine(Config.lan(name="x"), address_of("x"), rng=random.Random(1), packet_limit=1400)
    with pytest.raises(LocalProtocolError, match="has not been started"):
        engine.handle_timeout(now=1.0)
    assert engine.version == 0


def test_a_message_too_large_for_a_datagram_raises_at_the_call():
    bench = Bench(lazy_bytes=65536)
    bench.know("a")
    with pytest.raises(LocalProtocolError, match="does not fit a packet"):
        bench.engine.broadcast(bytes(1400), now=bench.now)
    with pytest.raises(LocalProtocolError, match="send_reliable"):
        bench.engine.send("a", bytes(1400), now=bench.now)
    assert bench.engine.statistics().user_queue == 0
    largest = 1400
    while True:
        try:
            bench.do("broadcast", bytes(largest))
        except LocalProtocolError:
            largest -= 1
        else:
            break
    bench.clear()
    bench.wait(1.0)
    assert max(sent.size for sent in bench.sent) == 1400, (
        "the largest accepted payload must be sent"
    )


def test_an_update_over_the_packet_limit_is_counted_and_not_queued():
    bench = Bench(packet_limit=600)
    bench.know("b")
    bench.receive("a", alive("a", meta=b"x" * 500, address=Address("h" * 200, 1)))
    before = bench.engine.statistics()
    assert before.counters["message_too_large"] == 1
    bench.receive("a", Broadcast("a", 1, 1, bytes(700)))
    assert bench.count("message_too_large") == 2
    assert bench.engine.statistics().user_queue == 0


def test_invalid_settings_are_rejected_with_the_reason():
    with pytest.raises(ConfigError, match=r"probe_timeout \(2.0\) must be below probe_interval"):
        Config.lan(name="a", probe_timeout=2.0)
    with pytest.raises(ConfigError, match=r"gossip_nodes .* whole number"):
        Config.lan(name="a", gossip_nodes=0)
    with pytest.raises(ConfigError, match="do not fit a packet"):
        Bench(name="n" * 255, meta=b"x" * 512, packet_limit=900)


def test_our_own_broadcast_that_comes_back_is_not_delivered():
    bench = Bench()
    bench.receive("a", Broadcast("me", 10, 1, b"x"))
    assert not bench.seen(MessageReceived)


# -- messages by stream -----------------------------------------------------------------


def send(bench, payload, name="a"):
    bench.do("send_reliable", name, payload, token=5)
    exchange = bench.opened()[-1].exchange
    bench.do("exchange_opened", exchange)
    return exchange


@pytest.mark.parametrize("size", [0, 1, 64 * 1024, 64 * 1024 + 1, 200_000])
def test_a_reliable_message_travels_in_chunks_and_is_acknowledged(size):
    sender, receiver = Bench(name="s"), Bench(name="r")
    sender.know("r")
    payload = bytes(size)
    outgoing = send(sender, payload, "r")
    incoming = receiver.accept("s")
    frames = sender.frames_sent(outgoing)
    assert frames[0] == MessageOpen("s", "r", size)
    assert all(len(frame.data) <= 64 * 1024 for frame in frames[1:])
    receiver.frames(incoming, *frames)
    [message] = receiver.seen(MessageReceived)
    assert (message.sender, message.payload, message.delivery) == ("s", payload, Delivery.STREAM)
    assert not receiver.frames_sent(incoming), "the ack must wait for delivery"
    receiver.do("exchange_delivered", incoming)
    responses = receiver.frames_sent(incoming)
    assert responses == [MessageAck()]
    assert 5 not in sender.results
    sender.frames(outgoing, *responses)
    assert sender.results[5].error is None


@pytest.mark.parametrize("reason", ["nobody listens", "ü" * 500], ids=["short", "long"])
def test_a_declined_message_fails_as_unreachable(reason):
    sender, receiver = Bench(name="s"), Bench(name="r")
    sender.know("r")
    outgoing = send(sender, b"hello", "r")
    incoming = receiver.accept("s")
    receiver.frames(incoming, *sender.frames_sent(outgoing))
    receiver.do("exchange_declined", incoming, reason)
    sender.frames(outgoing, *receiver.frames_sent(incoming))
    error = sender.results[5].error
    assert (type(error), error.may_have_begun) == (PeerUnreachableError, False)
    assert receiver.engine.messaging.held == 0


def test_sending_a_reliable_message_over_the_size_limit_raises():
    bench = Bench(message_bytes_max=1000)
    bench.know("a")
    with pytest.raises(LocalProtocolError, match="1001 bytes is over the limit of 1000"):
        bench.engine.send_reliable("a", bytes(1001), token=5, now=bench.now)
    send(bench, bytes(1000))


def test_an_ack_before_the_whole_message_is_sent_fails_the_send():
    bench = Bench()
    bench.know("a")
    exchange = send(bench, bytes(100))
    bench.frames(exchange, MessageAck())
    assert isinstance(bench.results[5].error, PeerUnreachableError)


@pytest.mark.parametrize(
    ("frames", "reason"),
    [
        ([MessageOpen("s", "you", 5)], RefusalReason.WRONG_MEMBER),
        ([MessageOpen("s", "me", 2001)], RefusalReason.TOO_LARGE),
        ([MessageOpen("s", "me", 5), MessageChunk(b"123456")], RefusalReason.MALFORMED),
        ([MessageOpen("s", "me", 5), MessageChunk(b"")], RefusalReason.MALFORMED),
        ([MessageOpen("s", "me", 5), StreamAck(1)], RefusalReason.MALFORMED),
    ],
)
def test_an_invalid_stream_message_is_refused_with_the_reason(frames, reason):
    bench = Bench(message_bytes_max=2000)
    exchange = bench.accept()
    bench.frames(exchange, *frames)
    assert refusal_of(bench, exchange).reason == reason
    assert not bench.seen(MessageReceived)


def test_a_refused_message_raises_at_the_sender():
    bench = Bench()
    bench.know("a")
    exchange = send(bench, b"x")
    bench.frames(exchange, Refusal(RefusalReason.WRONG_MEMBER, "this is b"))
    assert isinstance(bench.results[5].error, RemoteProtocolError)
    assert "this is b" in str(bench.results[5].error)


def test_the_memory_for_undelivered_stream_messages_is_bounded():
    """Without the bound, 256 streams of 20 MiB each would hold five gigabytes."""
    bench = Bench(message_bytes_max=100_000)
    waiting = []
    for _ in range(4):
        exchange = bench.accept("s")
        bench.frames(exchange, MessageOpen("s", "me", 100_000), MessageChunk(bytes(100_000)))
        waiting.append(exchange)
    assert len(bench.seen(MessageReceived)) == 4
    extra = bench.accept("s")
    bench.frames(extra, MessageOpen("s", "me", 10), MessageChunk(bytes(10)))
    assert refusal_of(bench, extra).reason == RefusalReason.BUSY
    bench.do("exchange_delivered", waiting[0])
    bench.do("exchange_failed", waiting[1], DialFailure.RESET)
    bench.frames(waiting[2], Refusal(RefusalReason.BUSY, ""))
    bench.wait(bench.config.stream_timeout + 0.1)
    assert bench.engine._components.messaging.held == 0
