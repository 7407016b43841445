"""An outage between two regions, across which ``a`` keeps calling, flushing and publishing."""

import math
from contextlib import suppress
from itertools import count

import trio

from tests.runtime.world import host_of
from trio_gossip import CallTimeoutError, PeerUnreachableError


class Traffic:
    """The work of a member, and the times at which each kind of it has succeeded."""

    def __init__(self, nursery, sender, receiver):
        self._sender = sender
        self._receiver = receiver
        self._numbers = count()
        self.succeeded = {"calls": [], "flushes": [], "topics": []}
        self.received = []

        @receiver.answers("echo")
        async def echo(question):
            return question.payload

        nursery.start_soon(self._read, receiver.subscribe("t", gaps=True))
        for step in (self._call, self._flush, self._publish):
            nursery.start_soon(self._repeat, step)

    async def _repeat(self, step):
        while True:
            await trio.sleep(0.25)
            with suppress(CallTimeoutError, PeerUnreachableError):
                await step()

    async def _call(self):
        await self._sender.ask(self._receiver.local.name, "echo", b"", timeout=0.5)
        self.succeeded["calls"].append(trio.current_time())

    async def _flush(self):
        logins = self._sender.expiring("logins", ttl=600)
        logins.set("key", b"value")
        if not await logins.flush(timeout=0.5):
            self.succeeded["flushes"].append(trio.current_time())

    async def _publish(self):
        self._sender.publish("t", b"%d" % next(self._numbers))

    async def _read(self, messages):
        async for item in messages:
            self.received.append(getattr(item, "payload", item))
            self.succeeded["topics"].append(trio.current_time())

    def delays_after(self, moment):
        """Return the seconds from a moment until each kind of work first succeeded."""
        return {
            kind: min((at - moment for at in times if at > moment), default=math.inf)
            for kind, times in self.succeeded.items()
        }


async def outage(world, here, there, seconds):
    """Cut two groups of members apart for a while, and return the time at which that ends."""
    world.network.partition(map(host_of, here), map(host_of, there))
    await trio.sleep(seconds)
    world.network.heal()
    return trio.current_time()


def end_a_silence(host, peer):
    host.silences.begin(peer.name)
    host.silences.end(peer)
