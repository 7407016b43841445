"""A host without an engine, for one feature at a time. The test plays the other members."""

from collections import Counter
from types import SimpleNamespace

import trio
from trio.testing import memory_stream_pair, wait_all_tasks_blocked

from tests.runtime.raw_streams import CODEC, FAR, encoded
from trio_gossip import Config, Member, MemberState
from trio_gossip._runtime.drain import Draining
from trio_gossip._runtime.rpc.client import RpcClient
from trio_gossip._runtime.silences import Silences
from trio_gossip.services._rpc.slots import Slots

CONFIG = Config(name="a", message_bytes_max=50_000)


def member(name, state=MemberState.ALIVE, *, life=1, address=FAR):
    return Member(name, address, state, 1, life=life)


class Peer:
    """The far end of a stream.

    Attributes:
        stream: The near end, for the feature.
        frames: All frames that have arrived.
        is_closed: Whether the feature has closed the stream.
    """

    def __init__(self, nursery):
        self.stream, self._far = memory_stream_pair()
        self.frames = []
        self.is_closed = False
        nursery.start_soon(self._read)

    async def _read(self):
        decoder = CODEC.stream_decoder(accepted=False)
        async for data in self._far:
            self.frames += decoder.feed_untrusted(bytes(data))
        self.is_closed = True

    async def send(self, *frames):
        """Send frames, and wait for the feature's reaction."""
        await self._far.send_all(encoded(frames))
        await wait_all_tasks_blocked()

    async def hang_up(self):
        await self._far.send_eof()
        await wait_all_tasks_blocked()


class LoneHost:
    """The host of the member "a".

    Attributes:
        table: The members that it knows, by name.
        commands: The commands that its engine has been given, each with its arguments.
        dialled: The far end of each stream that it has opened.
    """

    config = CONFIG
    observer = None
    harness = None
    stopped = False

    def __init__(self, nursery):
        self.nursery = nursery
        self.silences = Silences()
        self.table = {name: member(name) for name in "abc"}
        self.counters = Counter()
        self.commands = []
        self.dialled = []
        self.transport = SimpleNamespace(keyring=None, open_stream=self._open_stream)
        self.engine = SimpleNamespace(
            local=self.table["a"],
            member=self.table.get,
            members=self.table.values,
            bump=self.bump,
            leave="leave",
            call_service="call_service",
        )
        self.draining = Draining(self)

    async def _open_stream(self, _address, _name):
        self.dialled.append(Peer(self.nursery))
        return self.dialled[-1].stream

    def submit(self, *command):
        self.commands.append(command)

    async def command(self, *command):
        self.submit(*command)
        return 1

    async def check_running(self):
        await trio.lowlevel.checkpoint()

    def remark(self, remark, error=None):
        self.bump(remark.topic)

    def bump(self, counter, by=1):
        self.counters[counter] += by

    def paused_seconds(self):
        return 0.0


def client_of(host, slots=None):
    return RpcClient(host, host.draining, slots or Slots(CONFIG.message_bytes_max, host.bump))
