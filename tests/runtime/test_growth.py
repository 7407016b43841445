"""What an event costs the average member does not grow with the cluster. Nothing here is timed.

Neither does its share of an idle cluster's largest burst. All members subscribe to one topic, so
each has a connection to every other.
"""

from collections import Counter
from contextlib import ExitStack
from typing import NamedTuple

import pytest
import trio

from tests.runtime.world import World
from tests.tiers import slow
from trio_gossip_transports import MemoryTransport
from trio_gossip_transports._memory.streams import _Pipe

SMALL = 12
LARGE = 36
SECONDS = 12
"""The time for which an event's cost is counted. It includes the probes of a quiet cluster."""

GROWTH_MAX = 1.4
"""Gossip repeats an update log N times, which makes up to 1.44 here, for a part of the datagrams.
A cost for each pair of members would triple.
"""

PEAK_MAX = 10
"""Datagrams and writes for each member in the busiest tenth of a second. A few members may send to
all their peers within one tenth. If all did, there would be at least one for each peer.
"""


class Cost(NamedTuple):
    datagrams: float
    dials: float


class Subscribers(World):
    def __init__(self, nursery):
        super().__init__(nursery)
        self._subscriptions = []

    async def join(self):
        number = len(self._subscriptions) + 1
        host = f"10.0.0.{number}"
        member = await self.start(host, host=host, seed=number)
        self._subscriptions.append(member.subscribe("news"))
        if number > 1:
            await member.join(["10.0.0.1:7946"])

    @property
    def _newest(self):
        return list(self.lives)[-1]

    def _cut_off_newest(self):
        *others, newest = self.lives
        self.network.partition([newest], others)

    async def leave(self):
        await self.lives[self._newest].cluster.leave()
        await self.crash()

    async def crash(self):
        await self.kill(self._newest)

    async def flap(self):
        for _ in range(2):
            self._cut_off_newest()
            await trio.sleep(3.5)  # long enough for a rumour, but not for a verdict
            self.network.heal()
            await trio.sleep(2)

    async def vanish(self):
        self._cut_off_newest()
        await self.crash()

    async def cost_of(self, event):
        size = len(self.lives)
        before = self.network.statistics()
        ends_at = trio.current_time() + SECONDS
        await event()
        await trio.sleep_until(ends_at)
        after = self.network.statistics()
        dials = after.streams_opened - before.streams_opened
        return Cost((after.sent - before.sent) / size, dials / size)


async def costs_among(size):
    async with trio.open_nursery() as nursery:
        world = Subscribers(nursery)
        for _ in range(size):
            await world.join()
        await trio.sleep(8)
        events = world.flap, world.join, world.leave, world.crash, world.vanish
        costs = {event.__name__: await world.cost_of(event) for event in events}
        nursery.cancel_scope.cancel()
    return costs


@pytest.mark.long
async def test_an_event_costs_the_average_member_no_more_in_a_larger_cluster():
    """Some members must do more in a larger cluster, but they are few.

    A newcomer dials each peer, and so does a member whose link has returned. The few whose own
    probe has failed ping each peer. Spread over all members, each of these is a fixed cost.
    """
    small = await costs_among(SMALL)
    large = await costs_among(LARGE)
    for event in small:
        assert large[event].datagrams <= GROWTH_MAX * small[event].datagrams, event
        # Some events need hardly any dial, so that a ratio would only show chance.
        assert large[event].dials <= small[event].dials + 1, event


async def use_every_feature(member, stack):
    stack.enter_context(member.subscribe("news"))
    stack.enter_context(member.presence.enter("lobby", member.local.name))
    member.publish("news", b"hello")
    member.state.set("load", b"0")
    member.shared.set(member.local.name, b"value")
    member.expiring("sessions", ttl=3600).set(member.local.name, b"value")
    member.add_singleton("leader", trio.sleep_forever)
    await member.ask_owner(member.local.name, "echo")
    await member.replicate("words", snapshot=bytes, merge=len)


async def echo(question):
    return question.payload


def count_sends_by_tenth(monkeypatch):
    """Return a counter of the datagrams and writes in each tenth of a second from now on."""
    counts = Counter()

    def counting(send):
        def count_and_send(*args):
            counts[int(10 * trio.current_time())] += 1
            return send(*args)

        return count_and_send

    monkeypatch.setattr(MemoryTransport, "send_packet", counting(MemoryTransport.send_packet))
    monkeypatch.setattr(_Pipe, "write", counting(_Pipe.write))
    return counts


@pytest.mark.long
@pytest.mark.parametrize("size", [SMALL, slow(LARGE)])
async def test_idle_members_do_not_send_in_step(world, monkeypatch, size):
    """The members share a seed, and begin to use every feature at the same moment."""
    members = []
    for number in range(1, size + 1):
        host = f"10.0.0.{number}"
        member = await world.start(host, host=host, seed=0)
        member.answers("echo")(echo)
        if members:
            await member.join([members[0].local.address])
        members.append(member)
    await world.wait_agreed(members)

    with ExitStack() as stack:
        async with trio.open_nursery() as nursery:
            for member in members:
                nursery.start_soon(use_every_feature, member, stack)
        await trio.sleep(15)
        counts = count_sends_by_tenth(monkeypatch)
        await trio.sleep(65)  # two of the longest periods
        assert max(counts.values()) <= PEAK_MAX * size
