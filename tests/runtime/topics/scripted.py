"""Scripts for the peer ``a``: what becomes of the member's dials, and a publisher or a reader.

A *dial* is an async function that raises, or returns the function that serves the stream, or a
stream of its own for the member.
"""

from contextlib import suppress
from functools import partial
from types import SimpleNamespace

import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.raw_streams import encoded
from tests.runtime.scripted_cluster import LIFE
from trio_gossip import Gap
from trio_gossip.codec._services import TOPICS_SERVICE
from trio_gossip.codec.messages import ServiceAnswer
from trio_gossip.services._topics import wire
from trio_gossip.services._topics.publisher import Publisher
from trio_gossip.services._topics.subscriber import Subscriber
from trio_gossip.transport import DialError

STREAM_TIMEOUT = 10.0


def expect(peer, *dials):
    """Set what the next dials of a peer do. The last one is repeated."""

    async def decide(dial):
        result = await dial()
        if isinstance(result, trio.abc.Stream):
            return result
        peer.serve = result
        return None

    peer.dials = [partial(decide, dial) for dial in dials]


def answers(*frames):
    """Return a dial whose stream carries some frames, and then ends."""

    async def serve(far):
        far.stream.send_nowait(encoded(frames))
        await far.stream.aclose()

    async def dial():
        return serve

    return dial


def fails(failure):
    """Return a dial that fails at once."""

    async def dial():
        raise DialError(failure, "as scripted")

    return dial


class Process:
    """A publishing process of the peer.

    Attributes:
        far: Its end of its latest connection.
    """

    def __init__(self, restarts=0):
        listener = SimpleNamespace(increment=lambda name, by: None)
        local = Subscriber("a", trio.current_time, listener)
        self.publisher = Publisher(local, LIFE + 1 + restarts)
        self.far = None

    async def dial(self):
        return self._serve

    async def _serve(self, far):
        self.far = far
        reader, hello = self.publisher.accept("me", LIFE)
        reader.wake = lambda: far.stream.send_nowait(reader.data_to_send())
        far.stream.send_nowait(encoded([ServiceAnswer(hello)]))
        reader.wake()
        with suppress(trio.ClosedResourceError):  # the test has closed this end
            async for data in far.stream:
                reader.receive_data(data)
            far.is_closed = True

    def publish(self, payload):
        self.publisher.publish([("t", payload)])

    def lose_output(self):
        """Lose whatever is sent on the current connection from now on."""
        self.publisher.readers["me"].wake = lambda: None


def subscribe(me):
    return me.cluster.subscribe("t", gaps=True)


async def follow(me):
    """Return a new process, and a subscription to the topic ``t`` that is connected to it."""
    process = Process()
    expect(me.peers["a"], process.dial)
    messages = subscribe(me)
    await wait_all_tasks_blocked()
    return process, messages


async def connect(peer, *, reads=True):
    """Return a peer's new connection to the member, on which it has asked for all of ``t``."""
    far = await peer.open(TOPICS_SERVICE, reads=reads)
    request = wire.HEADER.pack(wire.SUBSCRIBE, 1, 0, 1) + b"t"
    await far.stream.send_all(request + wire.HEADER.pack(wire.START, 1, 0, 0))
    await wait_all_tasks_blocked()
    return far


async def arrived(messages, seconds=0.1):
    """Return the payloads, and the reasons of the gaps, that arrive within ``seconds``."""
    found = []
    with trio.move_on_after(seconds):
        async for item in messages:
            found.append(item.reason if isinstance(item, Gap) else item.payload)
    return found
