"""The service interface: requests and updates between two members, and the host's view."""

import math
import random

import pytest

from tests.engine.bench import CODEC, address_of, alive
from tests.engine.exchanging import join, record, refusal_of, table
from tests.engine.service_bench import ECHO, Echo, ServiceBench
from trio_gossip._model.addresses import Address
from trio_gossip._model.config.settings import Config
from trio_gossip._model.errors import LocalProtocolError, PeerUnreachableError
from trio_gossip._model.failures import DialFailure, RefusalReason
from trio_gossip.codec._native.frames import REFUSAL_TEXT_MAX, SERVICE_BYTES_MAX
from trio_gossip.codec.messages import (
    Alive,
    Dead,
    Refusal,
    ServiceAnswer,
    ServiceNews,
    ServiceRequest,
    StreamAck,
    Suspect,
)
from trio_gossip.engine import CloseExchange, Engine
from trio_gossip.engine._streams.requests import NEWS_OVERHEAD, REQUESTS_MAX


def test_a_request_is_answered_by_the_service_of_the_other_member():
    client, server = ServiceBench(name="a"), ServiceBench(name="b")
    client.know("b")
    outgoing, responses = client.ask(b"hello", "b")
    assert client.opened()[-1].address == address_of("b")
    frames = client.frames_sent(outgoing)
    assert frames == [ServiceRequest("a", "b", ECHO, b"hello", cluster=bytes(4))]
    incoming = server.accept("a")
    server.frames(incoming, *frames)
    assert server.echo.requests == [(b"hello", "a")]
    [response] = server.frames_sent(incoming)
    assert response == ServiceAnswer(b"HELLO")
    assert server.outputs[-1] == CloseExchange(incoming)
    assert responses == []
    client.frames(outgoing, response)
    assert responses == [b"HELLO"]
    assert client.outputs[-1] == CloseExchange(outgoing)
    assert server.engine.statistics().exchanges == client.engine.statistics().exchanges == 0


@pytest.mark.parametrize(
    ("frame", "reason", "text"),
    [
        (("a", "you", ECHO, b""), RefusalReason.WRONG_MEMBER, "this is me, not you"),
        (("a", "me", 8, b""), RefusalReason.INCOMPATIBLE, "me has no service 8"),
        (("ghost", "me", ECHO, b""), RefusalReason.NOT_ADMITTED, "ghost is no active member here"),
        (("gone", "me", ECHO, b""), RefusalReason.NOT_ADMITTED, "gone is no active member here"),
        (("me", "me", ECHO, b""), RefusalReason.NOT_ADMITTED, "me is no active member here"),
        (("a", "me", ECHO, b"bad"), RefusalReason.MALFORMED, "not that !"),
    ],
)
def test_an_invalid_service_request_is_refused_with_the_reason(frame, reason, text):
    bench = ServiceBench()
    bench.receive("gone", Alive(1, "gone", address_of("gone"), b"", alive("x").versions))
    bench.receive("gone", Dead(1, "gone", "gone"))
    exchange = bench.receive_request(*frame)
    refusal = refusal_of(bench, exchange)
    assert refusal.reason == reason
    assert refusal.text.startswith(text)
    assert len(refusal.text) <= REFUSAL_TEXT_MAX
    assert bench.echo.requests == []
    assert bench.engine.statistics().exchanges == 0
    counters = {
        RefusalReason.NOT_ADMITTED: "request_of_stranger",
        RefusalReason.INCOMPATIBLE: "request_for_unknown_service",
        RefusalReason.MALFORMED: "request_refused_by_service",
        RefusalReason.WRONG_MEMBER: "exchange_refused_wrong_member",
    }
    assert bench.count(counters[reason]) == 1


def test_a_request_whose_sender_is_not_in_the_certificate_is_refused():
    bench = ServiceBench()
    exchange = bench.receive_request("a", "me", ECHO, b"", names=("b", "c"))
    assert refusal_of(bench, exchange).text == "your certificate does not name a"
    assert bench.echo.requests == []
    bench.receive_request("a", "me", ECHO, b"", names=("b", "a"))
    assert bench.echo.requests == [(b"", "a")]


def test_an_unexpected_response_frame_fails_the_request():
    bench = ServiceBench()
    exchange, responses = bench.ask()
    bench.frames(exchange, StreamAck(1))
    assert isinstance(responses[0], PeerUnreachableError)
    assert bench.count("frame_unexpected") == 1


@pytest.mark.parametrize("name", ["ghost", "gone", "me"])
def test_a_request_can_be_sent_only_to_an_active_peer(name):
    bench = ServiceBench()
    bench.know("gone")
    bench.receive("gone", Dead(1, "gone", "gone"))
    bench.wait(bench.config.leave_linger + 0.1)
    with pytest.raises(LocalProtocolError, match=f"'{name}' is not an alive or suspect peer"):
        bench.ask(name=name)
    assert not bench.opened()


def test_a_request_over_the_size_limit_is_rejected():
    bench = ServiceBench()
    with pytest.raises(LocalProtocolError, match="262145 bytes is over the limit of 262144"):
        bench.ask(bytes(SERVICE_BYTES_MAX + 1))
    assert not bench.opened()
    exchange, responses = bench.ask(bytes(SERVICE_BYTES_MAX))
    bench.frames(exchange, ServiceAnswer(b"ok"))
    assert responses == [b"ok"]


@pytest.mark.long
def test_pending_requests_are_bounded_and_every_outcome_frees_a_slot():
    bench = ServiceBench()
    exchanges = [send_request(bench, token) for token in range(REQUESTS_MAX)]
    with pytest.raises(LocalProtocolError, match=r"too many requests in progress \(limit 256\)"):
        send_request(bench, 999)
    assert bench.count("request_not_sent") == 1
    engine = bench.engine
    ends = (
        lambda: engine.exchange_received(
            exchanges[0], CODEC.encode_frame(ServiceAnswer(b"")), now=bench.now
        ),
        lambda: engine.exchange_failed(exchanges[1], DialFailure.RESET, now=bench.now),
        lambda: engine.exchange_received(
            exchanges[2], CODEC.encode_frame(Refusal(1, "")), now=bench.now
        ),
    )
    for number, end in enumerate(ends):
        bench.handle_outputs(end())
        send_request(bench, 1000 + number)
        with pytest.raises(LocalProtocolError, match="too many requests in progress"):
            send_request(bench, 2000 + number)


def send_request(bench, token):
    bench.call(lambda host, _: host.request("a", b"", lambda _: None), token)
    return bench.opened()[-1].exchange


def test_a_service_is_notified_of_the_peer_and_mode_of_a_join():
    bench = ServiceBench()
    bench.frames(join(bench, "a"), *table(record("a"), source="a"))
    assert bench.echo.peers_met == [("a", "push-pull")]


# -- commands ---------------------------------------------------------------------------


def test_an_abandoned_command_produces_no_result_and_frees_its_token():
    bench = ServiceBench()
    tokens = []
    bench.call(lambda _, token: tokens.append(token), 5)
    bench.do("abandon", 5)
    assert bench.echo.abandoned == [5]
    bench.echo.host.complete(5, "late")
    bench.wait(1.0)
    assert bench.results == {}
    bench.call(lambda host, token: host.complete(token, "again"), 5)
    assert bench.results[5].result == "again"


def test_a_command_rejected_by_the_service_frees_its_token():
    bench = ServiceBench()

    def refuse(host, token):
        raise LocalProtocolError("not like this")

    for _ in range(2):  # the token is free again
        with pytest.raises(LocalProtocolError, match="not like this"):
            bench.call(refuse, 5)


def test_a_command_for_an_unknown_service_raises():
    bench = ServiceBench()
    with pytest.raises(LocalProtocolError, match="this member has no service 8"):
        bench.engine.call_service(8, None, token=5, now=bench.now)
    bench.call(lambda host, token: host.complete(token), 5)


def test_calling_a_service_after_leaving_raises():
    bench = ServiceBench()
    bench.do("leave", token=1)
    with pytest.raises(LocalProtocolError, match="left"):
        bench.call(lambda host, token: host.complete(token), 5)


def test_two_services_cannot_have_one_code():
    with pytest.raises(LocalProtocolError, match="two services have the code 7"):
        ServiceBench(services=[Echo(), Echo()])
    ServiceBench(services=[Echo(), Echo(8)])


# -- the host interface -----------------------------------------------------------------


def test_a_service_is_woken_at_its_deadline_and_only_then():
    bench = ServiceBench()
    bench.answer("a")
    host = bench.echo.host
    bench.call(lambda host, token: host.set_deadline(host.now + 3.0))
    start = host.now
    bench.wait(2.9)
    assert bench.echo.woken == []
    bench.wait(5.0)
    assert bench.echo.woken == [pytest.approx(start + 3.0, abs=1e-6)]
    bench.call(lambda host, token: host.set_deadline(host.now + 3.0), 6)
    bench.call(lambda host, token: host.set_deadline(math.inf), 7)
    bench.wait(5.0)
    assert len(bench.echo.woken) == 1


def test_a_service_can_increment_counters_and_has_a_random_generator():
    bench = ServiceBench()
    host = bench.echo.host
    host.bump("echoed")
    assert bench.count("echoed") == 1
    assert isinstance(host.rng, random.Random)


def test_a_response_over_the_size_limit_is_counted_and_replaced_by_a_refusal():
    bench = ServiceBench()
    exchange = bench.receive_request("a", "me", ECHO, b"too much")
    refusal = refusal_of(bench, exchange)
    assert refusal.reason == RefusalReason.TOO_LARGE
    assert refusal.text == "the answer is over the limit of 262144 bytes"
    assert bench.count("answer_too_long") == 1


# -- updates ----------------------------------------------------------------------------


def act(bench, does):
    def command(host, token):
        does(host)
        host.complete(token)

    bench.call(command)


def test_service_updates_are_gossiped_and_replaced_by_key():
    bench = ServiceBench()
    act(bench, lambda host: host.tell("key", b"old"))
    act(bench, lambda host: host.tell("key", b"new"))
    act(bench, lambda host: host.tell("other", b"more"))
    bench.wait(1.0)
    assert {m.payload for m in bench.messages(ServiceNews, to="a")} == {b"new", b"more"}
    assert {m.service for m in bench.messages(ServiceNews)} == {ECHO}


def test_a_retracted_update_is_not_gossiped():
    def tell_and_retract(host):
        host.tell("key", b"outdated")
        host.tell("other", b"current")
        host.retract("key")
        host.retract("never queued")

    bench = ServiceBench()
    act(bench, tell_and_retract)
    bench.wait(1.0)
    assert {m.payload for m in bench.messages(ServiceNews, to="a")} == {b"current"}


def test_a_direct_update_is_sent_immediately_and_only_to_its_recipient():
    bench = ServiceBench()
    bench.know("b")
    bench.clear()
    act(bench, lambda host: host.send("a", b"you"))
    assert bench.messages(ServiceNews, to="a") == [ServiceNews(ECHO, b"you")]
    assert not bench.messages(ServiceNews, to="b")
    for name in ("me", "ghost"):
        with pytest.raises(LocalProtocolError, match="not an alive or suspect peer"):
            act(bench, lambda host, name=name: host.send(name, b"you"))


def test_an_update_that_fills_a_packet_is_sent_and_a_larger_one_is_rejected():
    bench = ServiceBench()
    host = bench.echo.host
    payload = bytes(host.fill_room)
    act(bench, lambda host: host.send("a", payload))
    [packet] = [each for each in bench.sent if ServiceNews(ECHO, payload) in each.messages]
    assert 1232 - NEWS_OVERHEAD <= packet.size <= 1232
    payload = bytes(host.room)
    assert host.room - host.fill_room == 1400 - 1232
    act(bench, lambda host: host.tell(1, payload))
    bench.clear()
    bench.wait(1.0)
    assert ServiceNews(ECHO, payload) in bench.messages(ServiceNews)
    for call in (
        lambda host: host.send("a", payload + b"!"),
        lambda host: host.tell(1, payload + b"!"),
    ):
        with pytest.raises(
            LocalProtocolError, match=r"an update of \d+ bytes is over the limit of"
        ):
            act(bench, call)


def test_updates_from_unknown_peers_or_services_are_counted_and_dropped():
    bench = ServiceBench()
    bench.receive("stranger", ServiceNews(ECHO, b"hear"))
    bench.receive("a", ServiceNews(ECHO + 1, b"hear"))
    assert bench.echo.updates == []
    assert bench.count("news_of_stranger") == 1
    assert bench.count("news_for_unknown_service") == 1


def test_a_service_is_notified_when_a_member_is_reaped():
    bench = ServiceBench()
    host = bench.echo.host
    assert host.is_known("a")
    assert host.is_known("me")
    assert not host.is_known("ghost")
    bench.receive("a", Dead(1, "a", "a"))
    assert host.is_known("a")
    assert bench.echo.forgotten == []
    bench.wait(bench.config.reap_time + 1.0)
    assert bench.echo.forgotten == ["a"]
    assert not host.is_known("a")


@pytest.mark.long
def test_a_service_is_notified_when_a_member_becomes_active_or_inactive():
    bench = ServiceBench()
    bench.know("b")
    assert bench.echo.counts == [("a", True), ("b", True)]
    del bench.echo.counts[:]
    bench.receive("b", alive("a", 2))
    bench.receive("b", Suspect(2, "a", "b"))
    assert bench.echo.counts == [], "a suspect must count as active"
    bench.receive("b", Dead(2, "a", "b"))
    assert bench.echo.counts == [("a", False)]
    bench.receive("b", alive("a", 3))
    assert bench.echo.counts == [("a", False), ("a", True)]
    bench.receive("a", Dead(3, "a", "a"))
    bench.wait(bench.config.reap_time + 1.0)
    counts = [is_active for name, is_active in bench.echo.counts[2:] if name == "a"]
    assert counts == [False], "reaping must not notify the service again"


def test_a_service_cannot_send_requests_on_the_memberlist_wire():
    echo = Echo()
    config = Config.lan(name="me", wire="memberlist")
    engine = Engine(
        config, Address("10.0.0.1", 7946), rng=random.Random(1), packet_limit=1400, services=[echo]
    )
    engine.start(now=0.0)
    with pytest.raises(LocalProtocolError, match="does not support service requests"):
        echo.host.request("a", b"hi", lambda _: None)
