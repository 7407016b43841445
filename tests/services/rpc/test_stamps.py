"""Deadlines and calls that are sent back, between a caller and a server without I/O."""

import math
import operator
import random

import pytest

from tests.codec.vectors import STAMPS
from tests.services.rpc.ends import NESTED, PAYLOAD_MAX, Client, Handlers, Server, feed, sent
from trio_gossip import PeerUnreachableError, QuestionRefusedError
from trio_gossip._model.failures import Outcome
from trio_gossip.codec import DecodeError
from trio_gossip.codec.messages import Answer, Ask, Piece
from trio_gossip.services._rpc import caller
from trio_gossip.services._rpc.channel import STREAM_BIT, TRANSFERS_MAX
from trio_gossip.services._rpc.items import Inlet
from trio_gossip.services._rpc.lateness import Stamp, Verdict
from trio_gossip.services._rpc.responder import STAMPS_MAX
from trio_gossip.services._rpc.slots import Handler
from trio_gossip.services._rpc.stamps import STAMPS_PER_FRAME, StampFrame, pack_stamp

LONG = bytes(17_000)


class StampingClient(Client):
    now = 0

    def on_sent_back(self, frame):
        self.send_again(frame, self.now)

    def data_to_send(self):
        self.complete_stamps(self.now)
        return super().data_to_send()


class JudgingServer(Server):
    now = 100

    def __init__(self, slots):
        super().__init__(slots)
        self.requests = {}

    def on_stamps(self, frame):
        self.keep_stamps(frame, self.now)

    def start(self, call, request):
        call.arrived_at = self.now
        self.requests[call.number] = request.payload, self.trace_context
        self.trace_context = b""
        return super().start(call, request)


def deliver(sender, receiver):
    if sender.has_data:
        receiver.receive_data(sender.data_to_send())


def roomy_slots():
    slots = Handlers()
    slots.by_name["work"] = Handler(print, 1000)
    return slots


class Link:
    """Both ends. Call 1 is open, so that no other call is alone."""

    def __init__(self, *, is_accepted=True, slots=None):
        self.slots = slots or roomy_slots()
        self.client = StampingClient()
        self.server = JudgingServer(self.slots)
        if is_accepted:
            self.client.accept()
        self.ask(1)

    def ask(self, number, payload=b"", *, timeout=8, claim=None, context=None):
        client = self.client

        def on_done(result):
            assert number not in client.results
            client.results[number] = result

        inlet = Inlet(operator.call, PAYLOAD_MAX) if number & STREAM_BIT else None
        name = "items" if inlet else "work"
        times = {"now": client.now, "deadline": client.now + timeout}
        client.call(number, name, payload, on_done, claim, context=context, inlet=inlet, **times)

    def wait(self, seconds):
        self.client.now += seconds
        self.server.now += seconds

    def settle(self):
        while self.client.has_data or self.server.has_data:
            deliver(self.client, self.server)
            deliver(self.server, self.client)

    def stamp_of(self, number):
        self.settle()
        return self.server.started[number].stamp

    def send_back(self, number, verdict=Verdict.SHED):
        self.server.finish(self.server.started.pop(number), Outcome.SENT_BACK, verdict.value)


@pytest.fixture
def link():
    return Link()


def test_a_stamp_arrives_on_the_servers_clock_unless_its_call_is_alone(link):
    link.ask(4)
    link.wait(3)
    assert link.stamp_of(4) == Stamp(100, 108)
    assert link.stamp_of(1) is None


@pytest.mark.parametrize("end", ["cancel", "time_out", "refusal"])
def test_some_lone_calls_get_a_stamp_after_a_sign_of_overload(link, monkeypatch, end):
    monkeypatch.setattr(caller, "LONE_STAMPS", 1)
    link.settle()
    if end == "refusal":
        link.server.finish(link.server.started.pop(1), Outcome.BUSY)
    else:
        getattr(link.client, end)(1)
    link.settle()
    link.ask(8)
    assert link.stamp_of(8) == Stamp(100, 108)
    link.server.finish(link.server.started.pop(8), Outcome.ANSWERED)
    link.settle()
    link.ask(16)
    assert link.stamp_of(16) is None


@pytest.mark.parametrize("options", [{"timeout": math.inf}, {"timeout": 0}, {"claim": bool}])
def test_a_call_without_a_deadline_or_time_or_a_slot_has_no_stamp(link, options):
    link.ask(4, **options)
    assert Answer not in map(type, sent(link.client))


def test_a_deferred_nested_call_loses_its_stamp(link):
    budget, link.slots.budget = link.slots.budget, 0
    link.ask(NESTED | 4, b"x")
    deliver(link.client, link.server)
    link.slots.budget = budget
    link.slots.grant_slots()
    deliver(link.server, link.client)
    assert sent(link.client) == [Ask(NESTED | 4, "work", b"x")]
    assert not link.server._stamps


def test_calls_before_and_after_the_acceptance_are_stamped():
    link = Link(is_accepted=False)
    link.ask(STREAM_BIT)
    link.ask(4)
    link.client.accept()
    link.ask(8)
    assert [link.stamp_of(number) for number in (STREAM_BIT, 4, 8)] == [Stamp(100, 108)] * 3


@pytest.mark.long
def test_each_frame_of_stamps_directly_precedes_its_first_request(link):
    numbers = [4 * (index + 1) for index in range(2 * STAMPS_PER_FRAME + 1)]
    for number in numbers:
        link.ask(number, timeout=number, context=b"trace")
    frames = sent(link.client)
    following = [frames[i + 1] for i, frame in enumerate(frames) if isinstance(frame, Answer)]
    assert following == [Piece(0, b"trace")] * 3
    feed(link.server, *frames)
    assert [link.stamp_of(number).timeout for number in numbers] == numbers


def test_a_queued_long_request_keeps_its_stamp_until_it_arrives_or_is_withdrawn(link):
    link.slots.budget *= 10
    for index in range(TRANSFERS_MAX + 1):
        link.ask(4 * (index + 1), LONG)
    link.ask(100, LONG)
    link.ask(104, LONG)
    deliver(link.client, link.server)
    link.client.cancel(104)
    link.ask(108)
    assert link.stamp_of(100) == Stamp(100, 108)
    assert not link.server._stamps


@pytest.mark.parametrize("payload", [b"short", LONG], ids=len)
@pytest.mark.parametrize("number", [4, STREAM_BIT, NESTED | 4])
def test_a_call_that_is_sent_back_comes_again_and_is_no_failure(link, number, payload):
    link.ask(number, payload, context=b"trace")
    link.settle()
    link.wait(5)
    link.send_back(number)
    assert link.stamp_of(number) == Stamp(105, 108)
    assert link.server.requests[number] == (payload, b"trace")
    assert link.slots.counters == {"asked_sent_back": 1}
    link.server.finish(link.server.started[number], Outcome.ANSWERED)
    link.settle()
    assert link.client.results == {number: b""}
    assert link.client.counted == ["ask_answered"]


@pytest.mark.parametrize(("seconds", "is_misread"), [(7, True), (8, False)])
def test_an_expiry_before_the_deadline_ends_the_stamps(link, seconds, is_misread):
    link.ask(4)
    link.settle()
    link.wait(seconds)
    link.send_back(4, Verdict.EXPIRED)
    assert link.stamp_of(4) is None
    assert link.client.is_clock_misread == is_misread
    link.ask(8)
    assert (link.stamp_of(8) is None) == is_misread


def test_a_call_that_is_lost_before_its_repetition_has_not_begun(link):
    link.ask(4)
    link.settle()
    link.send_back(4)
    deliver(link.server, link.client)
    link.client.connection_lost("closed")
    assert isinstance(link.client.results[4], PeerUnreachableError)
    assert not link.client.results[4].may_have_begun


def test_a_drain_waits_until_a_call_has_been_sent_back(link):
    link.settle()
    link.send_back(1)
    assert link.slots.unfinished
    sent(link.server)
    assert not link.slots.unfinished


@pytest.mark.parametrize("is_draining", [False, True])
def test_nothing_is_shed_in_a_drain(link, is_draining):
    link.slots.set_closed(is_draining)
    assert link.server.judge(Stamp(-8, 0), -8, -1) is None
    assert link.server.judge(Stamp(-2, 6), -2, 5) is None
    assert link.server.judge(Stamp(0, 8), 0, 8) is Verdict.EXPIRED
    verdict = None if is_draining else Verdict.SHED
    assert link.server.judge(Stamp(2, 10), 2, 8) is verdict


@pytest.mark.parametrize("number", [1, STREAM_BIT, 4], ids=["unstamped", "started", "unsent"])
def test_a_call_that_cannot_be_late_must_not_come_back(link, number):
    link.ask(STREAM_BIT)
    link.settle()
    feed(link.client, Answer(STREAM_BIT, Outcome.ITEMS, b"\0"))
    link.ask(4)
    with pytest.raises(DecodeError):
        feed(link.client, Answer(number, Outcome.SENT_BACK, b"shed"))


def stamps_for(numbers):
    return StampFrame(0, 1, [pack_stamp(number, 0, 8) for number in numbers]).complete(0)


def test_stamps_are_encoded_as_in_the_golden_vector():
    assert StampFrame(0, 1, [pack_stamp(1, 1.0, 3.0)]).complete(2.0).payload.hex() == STAMPS


def test_ends_without_deadlines_reject_both_frames():
    client = Client().accept()
    client.ask(1)
    with pytest.raises(DecodeError):
        feed(client, Answer(1, Outcome.SENT_BACK, b"shed"))
    with pytest.raises(DecodeError):
        feed(Server(Handlers()), stamps_for([1]))


@pytest.mark.parametrize(
    ("size", "more"), [(0, 0), (8, 0), (33, 0), (32, 24), (32 + 24 * STAMPS_PER_FRAME, 0)]
)
def test_malformed_stamps_are_rejected(link, size, more):
    with pytest.raises(DecodeError):
        feed(link.server, Answer(1, Outcome.STAMPS, bytes(size), more))


def test_stamps_without_requests_are_bounded(link):
    for first in range(0, STAMPS_MAX, STAMPS_PER_FRAME):
        feed(link.server, stamps_for(range(first, first + STAMPS_PER_FRAME)))
    with pytest.raises(DecodeError):
        feed(link.server, stamps_for([STAMPS_MAX]))


class RandomLink(Link):
    """One connection of a random history, with what its caller awaits and its handlers got."""

    def __init__(self, slots):
        super().__init__(is_accepted=False, slots=slots)
        self.awaited = {1: (b"", b"")}
        self.runs = {}

    def ask_randomly(self, step, rng):
        number = 4 * step | rng.choice([0, 0, STREAM_BIT, NESTED])
        payload = rng.choice([b"", b"short", LONG])
        context = rng.choice([None, b"%d" % number])
        claim = (lambda: True) if rng.random() < 0.1 else None
        timeout = rng.choice([1, 8, 8, 8, 12, math.inf])
        self.ask(number, payload, timeout=timeout, claim=claim, context=context)
        self.awaited[number] = payload, context or b""

    def check_results(self):
        assert self.client.results.keys() == self.awaited.keys()
        for number, result in self.client.results.items():
            if isinstance(result, QuestionRefusedError):
                assert number not in self.runs
            else:
                payload, context = self.runs[number]
                # A refused request leaves its own context behind.
                is_own_context = context == b"%d" % number
                assert (payload, context if is_own_context else b"") == self.awaited[number]
                assert result == b""
        assert not self.server.calls
        assert not self.server._stamps
        assert not self.client.unsent_stamps


def serve_oldest(links, seconds):
    """Run the handler of the call that has waited longest, or send the call back."""
    waiting = [(link, call) for link in links for call in link.server.started.values()]
    if not waiting:
        return
    link, call = min(waiting, key=lambda pair: pair[1].arrived_at)
    server = link.server
    verdict = call.stamp and server.judge(call.stamp, call.arrived_at, server.now)
    if verdict:
        link.send_back(call.number, verdict)
        return
    assert call.number not in link.runs
    link.runs[call.number] = server.requests[call.number]
    for each in links:
        each.wait(seconds)
    server.finish(server.started.pop(call.number), Outcome.ANSWERED)


@pytest.mark.history(40, quick=0)
@pytest.mark.parametrize("connections", [1, 4])
@pytest.mark.parametrize("drift", [0, 0.05])
def test_every_call_ends_and_no_handler_runs_twice(gossip_seed, drift, connections):
    rng = random.Random(gossip_seed)
    slots = roomy_slots()
    budget = slots.budget
    links = [RandomLink(slots) for _ in range(connections)]
    for link in links:
        link.client.now = rng.randint(-9999, 9999)  # whole, so that no rounding decides a tie
    for step in range(1, 400 * connections):
        for each in links:
            each.server.now += drift / connections
        link = rng.choice(links)
        client = link.client
        action = rng.randrange(12)
        if step == 20:
            for each in links:
                each.client.accept()
        elif action < 4:
            link.ask_randomly(step, rng)
        elif action < 8:
            deliver(*rng.sample([client, link.server], 2))
        elif action == 8 and client.calls:
            number = rng.choice(list(client.calls))
            client.cancel(number)
            del link.awaited[number]
        else:
            serve_oldest(links, 1 / connections)
    for _ in range(2000):
        for link in links:
            link.settle()
        serve_oldest(links, 1 / connections)

    for link in links:
        link.check_results()
        assert drift or not link.client.is_clock_misread
    assert slots.budget == budget
