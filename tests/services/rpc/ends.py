"""One end of an RPC connection. The test plays the other end, frame by frame."""

from collections import Counter

from tests.runtime.raw_streams import encoded, frames_in
from trio_gossip.codec.messages import ServiceAnswer
from trio_gossip.services._rpc.caller import Caller
from trio_gossip.services._rpc.channel import DEPTH_SHIFT, encode_life
from trio_gossip.services._rpc.responder import Responder
from trio_gossip.services._rpc.slots import Handler, Slots

PAYLOAD_MAX = 50_000

NESTED = 1 << DEPTH_SHIFT
"""The bit that makes a call number that of a call from within a handler."""


def feed(end, *frames):
    end.receive_data(encoded(frames))


def sent(end):
    """Return the frames that an end has to send."""
    data = b""
    while end.has_data:
        data += end.data_to_send()
    return frames_in(data)


def outcomes(end):
    """Return the number and the outcome of each response that a server has to send."""
    return [(frame.number, frame.outcome) for frame in sent(end)]


class Client(Caller):
    """A caller that keeps the result of each call, by its number."""

    def __init__(self, payload_max=PAYLOAD_MAX):
        self.counted = []
        self.results = {}
        super().__init__("b", 1, payload_max, self.counted.append)

    def accept(self):
        feed(self, ServiceAnswer(encode_life(1)))
        return self

    def ask(self, number, payload=b"", **options):
        def on_done(result):
            self.results[number] = result

        self.call(number, "work", payload, on_done, **options)


class Handlers(Slots):
    """The slots of a member that gives the calls of unknown names to a placeholder."""

    def __init__(self):
        self.counters = Counter()
        super().__init__(PAYLOAD_MAX, lambda name: self.counters.update([name]))
        self.placeholder = Handler(print, 9)
        self.by_name = {
            "work": Handler(print, 9),
            "other": Handler(print, 9),
            "items": Handler(print, 9, is_stream=True),
        }

    def find(self, name):
        return self.by_name.get(name, self.placeholder)


class Server(Responder):
    """A server whose handlers run until the test finishes them."""

    def __init__(self, slots):
        super().__init__(slots, "a", 1)
        slots.connections[self] = None
        self.started = {}
        self.cancelled = []

    def start(self, call, request):
        self.started[call.number] = call
        return lambda: self.cancelled.append(call.number)
