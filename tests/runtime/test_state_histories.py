"""Random deploys: a ready member has the state, every member gets ready, and no key is lost."""

import random
from contextlib import AsyncExitStack, suppress

import pytest
import trio

from tests.runtime.state_holds import counter, watch_holds
from tests.runtime.stopping import stop
from trio_gossip import JoinError

BOUND = 30
"""Virtual seconds within which a member must be ready."""


class Deploys:
    """Members that start, stop and write at random, with some latency and wrong clocks.

    Attributes:
        owed: The keys that must exist at the end.
    """

    def __init__(self, network, stack, store):
        self.network, self.stack, self.store = network, stack, store
        self.rng = random.Random(network.seed)
        self.members, self.owed, self.started = [], set(), []

    async def start(self, name=None):
        name = name or f"m{len(self.started)}"
        member = await self.stack.enter_async_context(self.network.cluster(name, store=self.store))
        self.network.set_clock(name, self.rng.choice([0, 0, 0, -3600, 3600]))
        self.started.append(member)
        return member

    def write(self, member):
        for _ in range(self.rng.randint(1, 3)):
            key = f"key-{self.rng.getrandbits(32)}"
            member.shared.set(key, bytes(self.rng.choice([10, 2000, 60_000])))
            self.owed.add(key)

    def keys(self, member):
        return {item.key for item in member.shared.items()}

    async def expect_state(self, member, peer, keys):
        """Check that a member that has met ``peer`` has ``keys`` when it is next ready."""
        with trio.fail_after(BOUND):
            await member.wait_member(peer.local)
            await member.wait_ready()
        assert keys <= self.keys(member)
        assert not counter(member, "state_wait_timeout")

    async def join(self, member, seed):
        with suppress(JoinError):  # the seed has begun to leave
            await member.join([seed.local.address])

    async def grow(self):
        """Add members that join the cluster, join it through each other, or are found by it."""
        rng, owed, old = self.rng, set(self.owed), self.rng.choice(self.members)
        holds = [watch_holds(each) for each in self.members]
        first, second = await self.start(), await self.start()
        how = rng.choice(["join", "chain", "found"])
        async with trio.open_nursery() as nursery:
            if how == "found":
                await self.join(second, first)
                if rng.random() < 0.5:
                    first.shared.set("started", b"yes")
                nursery.start_soon(self.join, old, first)
            else:
                nursery.start_soon(self.join, first, old)
                await trio.sleep(rng.choice([0.0001, 0.05, 0.2]))
                nursery.start_soon(self.join, second, first if how == "chain" else old)
            nursery.start_soon(self.expect_state, first, old, owed)
            if how == "found":  # it learns of the older state with one datagram from the first
                await first.wait_member(old.local)
                await trio.sleep(self.latency + 0.001)
            nursery.start_soon(self.expect_state, second, old, owed)
        if how != "found" or len(self.members) > 1:  # alone, it is the one that joins
            assert not any(holds), "a running member must stay ready"
        self.members += [first, second]

    async def shrink(self):
        """Stop some members at once, each right after a write."""
        leaving = self.rng.sample(self.members, self.rng.randrange(len(self.members)))
        for member in leaving:
            self.write(member)
            self.members.remove(member)
        await stop(self.network, *leaving)

    async def replace_all(self):
        """Stop all members as soon as one of them has heard of a new one."""
        new, old = await self.start(), self.members
        self.write(self.rng.choice(old))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.join, new, old[0])
            for member in old:
                await member.wait_member(new.local)
            await stop(self.network, *old)
        self.members = [new]
        await self.expect_state(new, new, set(self.owed))

    async def restart_all(self):
        """Stop all members, gracefully or a second after the last write, and start some again."""
        names = [each.local.name for each in self.members]
        if self.rng.random() < 0.5:
            self.write(self.rng.choice(self.members))
            await stop(self.network, *self.members)
        else:
            self.write(self.members[0])
            await trio.sleep(1)
            for name in names:
                await self.network.crash(name)
        self.rng.shuffle(names)
        self.members = [await self.network.restart(name, join=()) for name in names]
        for member in self.members[1:]:
            await self.join(member, self.members[0])

    async def run(self):
        self.latency = self.rng.choice([0.0005, 0.005, 0.04])
        self.network.set_faults(latency=self.latency)
        self.members = [await self.start()]
        steps = [self.grow, self.grow, self.shrink, self.replace_all]
        for _ in range(6):
            self.write(self.rng.choice(self.members))
            await trio.sleep(8)
            step = self.rng.choice(steps + [self.restart_all] * bool(self.store))
            await (self.shrink if len(self.members) > 4 else step)()
        await trio.sleep(10)
        for member in self.members:
            assert member.is_ready
            assert self.owed <= self.keys(member)


@pytest.mark.history(6, quick=0)
@pytest.mark.parametrize("store", [None, "gossip.db"])
async def test_state_outlasts_random_deploys(gossip_network, store, caplog):
    async with AsyncExitStack() as stack:
        await Deploys(gossip_network, stack, store).run()
    assert "be lost" not in caplog.text
    assert "cut off" not in caplog.text
