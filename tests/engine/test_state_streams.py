"""The state's requests reuse a stream and count arriving bytes as progress. No others do."""

import pytest

from tests.engine.service_bench import ECHO, Echo, ServiceBench
from trio_gossip._model.errors import PeerUnreachableError
from trio_gossip._model.failures import DialFailure
from trio_gossip.codec._services import STATE_SERVICE
from trio_gossip.codec.messages import Refusal, ServiceAnswer, ServiceRequest
from trio_gossip.engine import CloseExchange
from trio_gossip.engine._streams.exchanges import LIFETIME_FACTOR
from trio_gossip.services._state.service import State

TIMEOUT = 10
LIFETIME = LIFETIME_FACTOR * TIMEOUT
REQUEST = ("a", "me", STATE_SERVICE, b"hi")


class StateEcho(Echo):
    _reuses_streams = State._reuses_streams


class Member(ServiceBench):
    """A member with two peers, and an echo in place of the state service."""

    def __init__(self, state_class=StateEcho):
        self.services = {STATE_SERVICE: state_class(STATE_SERVICE), ECHO: Echo(ECHO)}
        super().__init__(services=list(self.services.values()))
        self.know("b")
        self.answer("a", "b")
        self.responses = []

    def ask_twice(self, first=STATE_SERVICE, second=STATE_SERVICE, peer="a"):
        """Send a second request upon the response to a first, and return the first's stream."""

        def ask_again(_):
            self.services[second].host.request(peer, b"second", self.responses.append)

        self.call(lambda *_: self.services[first].host.request("a", b"first", ask_again))
        stream = self.open_last()
        self.frames(stream, ServiceAnswer(b""))
        return stream

    def open_last(self):
        stream = self.opened()[-1].exchange
        self.do("exchange_opened", stream)
        return stream

    def payloads(self, stream):
        return [frame.payload for frame in self.frames_sent(stream)]

    def is_closed(self, stream):
        return CloseExchange(stream) in self.outputs

    def trickle(self, stream):
        """Receive a byte a second, and return the seconds until the stream is closed."""
        frame = self.engine._context.codec.encode_frame(ServiceAnswer(bytes(1000)))
        for seconds, byte in enumerate(frame):
            if self.is_closed(stream):
                return seconds
            self.do("exchange_received", stream, bytes([byte]))
            self.wait(1)
        raise AssertionError("the stream stays open")

    @property
    def has_failed(self):
        return [type(response) for response in self.responses] == [PeerUnreachableError]


def test_a_stream_is_reused_until_no_request_follows():
    member = Member()
    stream = member.ask_twice()
    assert member.payloads(stream) == [b"first", b"second"]
    assert not member.is_closed(stream)
    member.frames(stream, ServiceAnswer(b"done"))
    assert member.responses == [b"done"]
    assert member.is_closed(stream)


@pytest.mark.parametrize("how", [{"first": ECHO}, {"second": ECHO}, {"peer": "b"}])
def test_another_service_or_peer_gets_its_own_stream_and_no_repetition(how):
    member = Member()
    stream = member.ask_twice(**how)
    assert member.payloads(stream) == [b"first"]
    assert member.is_closed(stream)
    member.do("exchange_failed", member.open_last(), DialFailure.ENDED)
    assert member.has_failed


@pytest.mark.parametrize("failure", [DialFailure.ENDED, DialFailure.RESET])
def test_a_request_on_a_reused_stream_that_closes_is_repeated_once(failure):
    member = Member()
    member.do("exchange_failed", member.ask_twice(), failure)
    stream = member.open_last()
    assert member.payloads(stream) == [b"second"]
    assert member.responses == []
    assert member.count(f"dial_{failure}") == 0
    member.do("exchange_failed", stream, failure)
    assert member.has_failed


def test_a_programs_own_service_may_have_the_code_of_the_state():
    member = Member(state_class=Echo)
    assert member.payloads(member.ask_twice()) == [b"first"]
    member.do("exchange_failed", member.open_last(), DialFailure.ENDED)
    assert member.has_failed
    assert member.is_closed(member.receive_request(*REQUEST))


def test_a_request_is_not_repeated_after_silence():
    member = Member()
    member.ask_twice()
    member.wait(TIMEOUT + 1)
    assert member.has_failed


def test_a_request_is_not_repeated_after_the_transport_has_timed_out():
    member = Member()
    member.do("exchange_failed", member.ask_twice(), DialFailure.TIMED_OUT)
    assert member.has_failed


@pytest.mark.long
def test_a_trickling_response_lasts_for_the_lifetimes_of_two_streams():
    member = Member()
    assert member.trickle(member.ask_twice()) == pytest.approx(LIFETIME, abs=1)
    assert member.responses == []
    assert member.trickle(member.open_last()) == pytest.approx(LIFETIME, abs=1)
    assert member.has_failed


def test_bytes_are_no_progress_for_another_service():
    member = Member()
    stream, _ = member.ask()
    assert member.trickle(stream) == pytest.approx(TIMEOUT, abs=1)


def test_bytes_are_no_progress_on_an_inbound_stream():
    member = Member()
    stream = member.receive_request(*REQUEST)
    member.do("exchange_writable", stream)
    assert member.trickle(stream) == pytest.approx(TIMEOUT, abs=1)


@pytest.mark.parametrize(
    ("is_written", "source", "expected"),
    [(True, "a", ServiceAnswer), (False, "a", Refusal), (True, "b", Refusal)],
)
def test_a_further_request_must_follow_the_response_and_match_the_certificate(
    is_written, source, expected
):
    member = Member()
    stream = member.receive_request(*REQUEST, names=("a",))
    if is_written:
        member.do("exchange_writable", stream)
    member.frames(stream, ServiceRequest(source, *REQUEST[1:]))
    assert [type(frame) for frame in member.frames_sent(stream)] == [ServiceAnswer, expected]
