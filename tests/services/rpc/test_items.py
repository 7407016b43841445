"""Random histories of streaming calls between both ends of a connection, without I/O."""

import operator
import random
from collections import Counter, deque

import pytest

from trio_gossip import AnswerError, GossipError
from trio_gossip._model.failures import Outcome
from trio_gossip.codec import DecodeError
from trio_gossip.codec.messages import Answer, ServiceAnswer
from trio_gossip.services._rpc.caller import Caller
from trio_gossip.services._rpc.channel import RETURNS, STREAM_BIT, YIELDS
from trio_gossip.services._rpc.items import STREAM_WINDOW_BYTES as WINDOW
from trio_gossip.services._rpc.items import Inlet
from trio_gossip.services._rpc.responder import Responder
from trio_gossip.services._rpc.slots import HELD_PAYLOADS, Handler, Slots

ITEM_MAX = 3 * WINDOW
SIZES = (0, 1, 20, 20, 5000, WINDOW // 2, WINDOW - 5, WINDOW - 4, WINDOW, ITEM_MAX)
SLOTS = 4


class Stream:
    """A handler and its reader. Each of them sleeps until its end wakes it."""

    def __init__(self, link, number):
        self.link, self.number = link, number
        self.inlet = Inlet(link.posted.append, ITEM_MAX)
        self.yielded, self.read, self.asleep = [], [], set()
        self.call = self.outcome = self.result = None

    def on_done(self, result):
        assert not self.inlet.is_closed
        self.inlet.end(None if result == b"" else result)

    def sleep(self, end):
        self.asleep.add(end)
        end.wait(lambda: self.asleep.remove(end))

    @property
    def can_run(self):
        return self.call and self.outcome is None and self.call.outlet not in self.asleep

    def put(self, item):
        if self.can_run and not self.call.is_cancelled:
            assert sum(map(len, self.yielded[len(self.read) + 1 :])) < WINDOW
            self.yielded.append(item)
            if not self.call.outlet.put(item, self.link.posted.append):
                self.sleep(self.call.outlet)

    def finish(self, outcome):
        if self.can_run:
            self.outcome = "cancelled" if self.call.is_cancelled else outcome
            self.link.server.finish(self.call, outcome, b"KeyError" * outcome)

    def take(self):
        if self.result or self.inlet in self.asleep:
            return False
        try:
            items = self.inlet.take()
        except GossipError as error:
            self.result = error
            return False
        if items is None:
            self.result = "complete"
        elif items:
            self.read += items
        else:
            self.sleep(self.inlet)
        return True

    def leave(self):
        self.result = self.result or "left"
        self.link.caller.cancel(self.number)


class Server(Responder):
    def start(self, call, request):
        if call.outlet is None:
            self.finish(call, Outcome.ANSWERED, b"plain")
        else:
            stream = self.link.streams[call.number]
            assert stream.call is None
            stream.call = call
        return lambda: None


class Link:
    def __init__(self):
        self.counters, self.streams, self.posted = Counter(), {}, deque()
        self.slots = Slots(ITEM_MAX, lambda name: self.counters.update([name]))
        self.slots.by_name = {"items": Handler(id, SLOTS, is_stream=True), "plain": Handler(id, 1)}
        self.caller = Caller("b", 0, ITEM_MAX, self.slots.increment)
        self.server = Server(self.slots, "a", 0)
        self.server.link = self
        self.slots.connections[self.server] = None
        self.server.send(ServiceAnswer(bytes(8)))
        self.wires = {self.caller: b"", self.server: b""}
        self.number = 1 << 16

    def open(self, name="items", claim=None):
        self.number += 4
        stream = Stream(self, self.number | STREAM_BIT)
        self.caller.call(stream.number, name, b"x", stream.on_done, claim, inlet=stream.inlet)
        self.streams[stream.number] = stream
        return stream

    def ask(self, name):
        self.number += 4
        self.caller.call(self.number, name, b"", (results := []).append)
        self.settle(read=False)
        return results.pop()

    def deliver(self, source, size=1 << 30):
        data = self.wires[source] + (source.data_to_send() if source.has_data else b"")
        self.wires[source] = data[size:]
        (self.server if source is self.caller else self.caller).receive_data(data[:size])
        return data

    def run_posted(self):
        if count := len(self.posted):
            self.posted.popleft()()
        return count

    def settle(self, *, read=True):
        readers = self.streams.values() if read else ()
        while (
            self.run_posted()
            or any(map(self.deliver, self.wires))
            or any(map(Stream.take, readers))
        ):
            pass


def play(rng):
    link = Link()
    link.open()
    for action in rng.choices(range(8), (3, 20, 12, 16, 8, 2, 1, 1), k=rng.randrange(300)):
        stream = rng.choice([*link.streams.values()][-6:])
        if action == 0:
            link.open(claim=rng.choice((None, lambda: True)))
        elif action == 1:
            stream.put(rng.randbytes(1) * rng.choice(SIZES))
        elif action == 2:
            link.run_posted()
        elif action == 3:
            link.deliver(rng.choice([*link.wires]), rng.choice((3, 1000, ITEM_MAX)))
        elif action == 4:
            stream.take()
        elif action == 5:
            stream.finish(rng.choice((Outcome.ANSWERED, Outcome.RAISED)))
        elif action == 6:
            stream.leave()
        else:
            assert link.ask("plain") == b"plain"  # although nobody reads
    return link


def finish_and_check(link):
    for stream in link.streams.values():
        stream.finish(Outcome.ANSWERED)
    link.settle()
    for stream in link.streams.values():
        assert stream.result
        assert stream.read == stream.yielded[: len(stream.read)]
        if stream.result == "complete":
            assert (stream.outcome, stream.read) == (Outcome.ANSWERED, stream.yielded)
        elif isinstance(stream.result, AnswerError):
            assert (stream.outcome, stream.read) == (Outcome.RAISED, stream.yielded)
        elif stream.call and stream.result != "left":
            assert stream.result.may_have_begun
    assert link.slots.by_name["items"].free == SLOTS
    assert (link.slots.budget, link.slots.unfinished) == (HELD_PAYLOADS * ITEM_MAX, 0)
    ended = sum(n for name, n in link.counters.items() if name.startswith("ask_"))
    assert ended == (link.number - (1 << 16)) // 4


def running(link):
    return [each for each in link.streams.values() if each.call and each.outcome is None]


@pytest.mark.history(40, quick=1)
def test_items_arrive_before_their_handlers_end_and_a_drain_waits_for_those(gossip_seed):
    link = play(random.Random(gossip_seed))
    link.slots.set_closed(True)
    link.settle()
    assert link.slots.unfinished == len(running(link))
    for stream in running(link):
        assert stream.call.is_cancelled == (stream.result == "left")
    wanted = [each for each in running(link) if not each.result]
    assert all(each.read == each.yielded for each in wanted)
    finish_and_check(link)
    assert all(each.result == "complete" for each in wanted)


@pytest.mark.history(40, quick=1)
def test_streams_that_a_drain_cuts_say_that_the_member_is_leaving(gossip_seed):
    link = play(random.Random(gossip_seed))
    link.slots.set_closed(True)
    link.settle(read=False)
    wanted = [each for each in running(link) if not each.result]
    link.slots.cut_streams()
    finish_and_check(link)
    for stream in wanted:
        assert "it is leaving" in str(stream.result)
        assert stream.outcome == "cancelled"
        assert len(stream.read) >= len(stream.yielded) - 1  # that yield had not returned


@pytest.mark.history(40, quick=1)
def test_a_lost_connection_cancels_the_handlers_and_completes_no_stream(gossip_seed):
    link = play(random.Random(gossip_seed))
    cut = running(link)
    link.wires.clear()
    link.caller.connection_lost("reset")
    link.server.connection_lost()
    finish_and_check(link)
    assert all(each.outcome == "cancelled" and each.result != "complete" for each in cut)


@pytest.mark.parametrize("claim", [None, lambda: True])
def test_a_handler_of_the_wrong_kind_is_not_started(claim):
    link = Link()
    stream = link.open("plain", claim)
    link.settle()
    for error, text in ((stream.result, RETURNS), (link.ask("items"), YIELDS)):
        assert (str(error), error.reason) == (f"b: {text}", "unsupported")
    finish_and_check(link)


def test_a_burst_of_items_crosses_to_the_member_once():
    link = Link()
    stream = link.open()
    link.settle()
    for _ in range(100):
        stream.put(b"token")
    assert link.run_posted() == link.server.unsent_frames == 1
    link.settle(read=False)
    assert stream.inlet.take() == [b"token"] * 100
    assert not link.posted


def test_a_peer_cannot_go_beyond_the_window():
    link = Link()
    stream = link.open()
    link.settle()
    link.caller.send(Answer(stream.number, Outcome.READ, (1).to_bytes(8)))
    with pytest.raises(DecodeError):
        link.settle()
    link.server.send(Answer(stream.number, Outcome.ITEMS, bytes(WINDOW + 1)))
    with pytest.raises(DecodeError):
        link.settle()


@pytest.mark.parametrize(("size", "text"), [(11, "too large"), (10, "middle of an item")])
def test_a_bad_item_raises_after_those_before_it(size, text):
    inlet = Inlet(operator.call, 10)
    inlet.receive_data(b"\0\0\0\1a" + size.to_bytes(4), id)
    inlet.end(None)
    assert inlet.take() == [b"a"]
    with pytest.raises(AnswerError, match=text):
        inlet.take()


def test_a_reader_does_not_sleep_before_an_item_that_is_too_large():
    inlet, woken = Inlet(operator.call, 1), []
    inlet.receive_data(b"\0\0\0\1a\0\0\0\2bc", id)
    assert inlet.take() == [b"a"]
    inlet.wait(lambda: woken.append(True))
    assert woken
