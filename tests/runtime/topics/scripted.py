"""A hub without an engine or a network. The test plays the membership and the other members."""

import math
from collections import Counter
from types import SimpleNamespace

import attrs
import trio
from trio.testing import wait_all_tasks_blocked

from trio_gossip import Gap, Reason
from trio_gossip._model.addresses import Address
from trio_gossip._model.events import MemberFailed, MemberLeft, MemberReaped
from trio_gossip._model.members import Member, MemberState
from trio_gossip._runtime.drain import Draining
from trio_gossip._runtime.silences import Silences
from trio_gossip._runtime.topics.hub import Hub
from trio_gossip.codec import NativeCodec
from trio_gossip.codec._services import FEATURES_SHIFT, HINTS_CAPABILITY, TOPICS_CAPABILITY
from trio_gossip.codec.messages import ServiceAnswer
from trio_gossip.services._topics.publisher import Publisher
from trio_gossip.services._topics.subscriber import Subscriber
from trio_gossip.transport import DialError

STREAM_TIMEOUT = 10.0

_STATES = {
    MemberFailed: MemberState.FAILED,
    MemberLeft: MemberState.LEFT,
    MemberReaped: MemberState.LEFT,
}


def _alive(name):
    versions = bytes((1, 1 | TOPICS_CAPABILITY, 1, 0, 0, 0))
    features = HINTS_CAPABILITY >> FEATURES_SHIFT
    address = Address(name, 1)
    return Member(name, address, MemberState.ALIVE, 1, b"", versions, life=1, features=features)


class ScriptedStream(trio.abc.Stream):
    """A stream that receives what the test pushes: bytes, empty bytes for the end, or an error."""

    def __init__(self, *items):
        self.is_closed = False
        self.on_send = lambda data: None
        self._pushed, self._arriving = trio.open_memory_channel(math.inf)
        for item in items:
            self.push(item)

    def push(self, item):
        self._pushed.send_nowait(item)

    async def receive_some(self, max_bytes=None):
        item = await self._arriving.receive()
        if isinstance(item, Exception):
            raise item
        return item

    async def send_all(self, data):
        await trio.lowlevel.checkpoint()
        self.on_send(data)

    async def wait_send_all_might_not_block(self):
        await trio.lowlevel.checkpoint()

    async def aclose(self):
        self.is_closed = True


def framed(frame):
    return NativeCodec().encode_frame(frame)


def answers(*frames):
    """Return a dial whose stream carries some frames, and then ends."""

    async def dial():
        return ScriptedStream(*map(framed, frames), b"")

    return dial


def fails(failure):
    """Return a dial that fails at once."""

    async def dial():
        raise DialError(failure, "as scripted")

    return dial


class Process:
    """A publishing process of the other member.

    Attributes:
        stream: Its latest connection.
    """

    def __init__(self, life=1):
        listener = SimpleNamespace(increment=lambda name, by: None)
        self.publisher = Publisher(Subscriber("a", trio.current_time, listener), life)
        self.stream = None

    async def dial(self):
        reader, hello = self.publisher.accept("me", 1)
        stream = self.stream = ScriptedStream(framed(ServiceAnswer(hello)))

        def write():
            if reader.has_data:
                stream.push(reader.data_to_send())

        def skip_request(_):
            stream.on_send = reader.receive_data

        reader.wake = write
        stream.on_send = skip_request
        write()
        return stream

    def publish(self, payload):
        self.publisher.publish([("t", payload)])

    def lose_output(self):
        """Lose whatever is sent on the current connection from now on."""
        self.publisher.readers["me"].wake = lambda: None


class ScriptedHost:
    """The driver and the engine of the member ``me``, whose only peer is ``a``.

    Attributes:
        dials: What the next dials do. The last one is repeated.
        dialled: The number of dials so far.
        hinted: The roles of each topic, for each time that hints were sent.
    """

    call_service = None
    observer = None

    def __init__(self, nursery):
        self.nursery = nursery
        self.silences = Silences()
        self.engine = self
        self.transport = self
        self.stopped = False
        self.config = SimpleNamespace(
            name="me", seed=0, stream_timeout=STREAM_TIMEOUT, floor_stalled=60.0, drain_timeout=60.0
        )
        self.wildcards = SimpleNamespace(check=lambda kind, name: None)
        self.hints = SimpleNamespace(round_seconds=0.0, senders={})
        self.table = {name: _alive(name) for name in ("me", "a")}
        self.dials = [trio.sleep_forever]
        self.dialled = 0
        self.hinted = []
        self.remarks = []
        self.counters = Counter()
        self.draining = Draining(self)
        self.hub = Hub(self, self.draining, self.hints)

    @property
    def local(self):
        return self.table["me"]

    def members(self):
        return [member for member in self.table.values() if member.is_active]

    def member(self, name):
        return self.table.get(name)

    def round_trip(self, name):
        return None

    def bump(self, counter, by=1):
        self.counters[counter] += by

    def remark(self, remark):
        self.remarks.append(remark)

    def submit(self, call, service, command):
        self.hinted.append(dict(command.roles))

    async def open_stream(self, address, name):
        self.dialled += 1
        dial = self.dials.pop(0) if len(self.dials) > 1 else self.dials[0]
        await trio.lowlevel.checkpoint()
        return await dial()

    def report(self, event_type, name="a", *, reason=Reason.ANNOUNCED, **changes):
        """Change a member's record as an event of this type does, and tell the hub."""
        state = _STATES.get(event_type, MemberState.ALIVE)
        self.table[name] = attrs.evolve(self.table[name], state=state, **changes)
        self.hub.member_changed(event_type(self.table[name], reason=reason))

    def subscribe(self, *topics):
        return self.hub.subscribe(topics, 10**6, gaps=True)

    async def follow(self, process):
        """Return a subscription to the topic ``t``, once it is connected to a process."""
        self.dials = [process.dial]
        messages = self.subscribe("t")
        await wait_all_tasks_blocked()
        return messages


async def arrived(messages, seconds=0.1):
    """Return the payloads, and the reasons of the gaps, that arrive within ``seconds``."""
    found = []
    with trio.move_on_after(seconds):
        async for item in messages:
            found.append(item.reason if isinstance(item, Gap) else item.payload)
    return found
