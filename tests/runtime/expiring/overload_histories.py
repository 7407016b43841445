"""Random histories in which one member writes expiring keys faster than its links carry them.

Meanwhile it revokes tokens and flushes, a newcomer joins, and connections break. The promises:

- ``stuck``: a flush ends, and a newcomer becomes ready, within a few copies of all keys.
- ``lost``: a ready peer has each write from before a flush that did not name it, or a newer one.
- ``named``: a flush without a timeout names nobody.
- ``silent``: a lasting overload is trouble, which ends once the writes stop.
- ``alarm``: one bulk load is no trouble.
- ``apart``: in the end, all members have the same keys.

For counts: ``python -m tests.runtime.expiring.overload_histories FIRST COUNT``.
"""

import logging
import random
import sys
from itertools import count
from typing import NamedTuple

import trio

from tests.drivers import driver_of
from trio_gossip import Config, open_cluster
from trio_gossip.services._expiring.backlog import OVERLOAD_SECONDS
from trio_gossip.services._expiring.channels import QUEUED_BYTES_MAX
from trio_gossip.services._expiring.intake import COMPARE_SECONDS
from trio_gossip.testing import GossipNetwork
from trio_gossip.transport import TransportWrapper

LINK_RATE = 200_000
"""Bytes a second on each connection that the writer opens."""
COPIES = 4
"""The number of copies of all keys and of a full queue within which each wait must end."""
TICK = 0.25


class Load(NamedTuple):
    """The keys that are rewritten, and the size of their values."""

    keys: int
    size: int


LOADS = {
    "one key": Load(1, 900_000),
    "large keys": Load(8, 200_000),
    "small keys": Load(600, 2000),
}


class NarrowStream(trio.abc.Stream):
    def __init__(self, inner):
        self.inner = inner

    async def send_all(self, data):
        await trio.sleep(len(data) / LINK_RATE)
        await self.inner.send_all(data)

    async def wait_send_all_might_not_block(self):
        await self.inner.wait_send_all_might_not_block()

    async def receive_some(self, max_bytes=None):
        return await self.inner.receive_some(max_bytes)

    async def aclose(self):
        await self.inner.aclose()


class Narrow(TransportWrapper):
    """A transport whose outgoing streams carry ``LINK_RATE``."""

    async def dial(self, address, peer_name, connected):
        return NarrowStream(await super().dial(address, peer_name, connected))


def keys(member):
    return member.expiring("keys", ttl=3600)


def is_overloaded(member):
    return "overloaded" in (member.trouble() or ())


class History:
    """One history.

    Attributes:
        written: The number of each key's latest write. Its value starts with that number.
        deleted: The number of each key's latest deletion.
        longest_wait: The longest wait so far, in copies of all keys.
    """

    def __init__(self, network, rng):
        self.network = network
        self.rng = rng
        self.load = LOADS[rng.choice(sorted(LOADS))]
        self.writer = None
        self.peers = []
        self.nursery = None
        self.written = {}
        self.deleted = {}
        self.numbers = count(1)
        self.longest_wait = 0
        self.broken = set()
        self.story = [str(self.load)]

    def note(self, text):
        self.story.append(f"{trio.current_time():7.3f} {text}")

    def forbid(self, promise, evidence):
        if evidence:
            self.broken.add(promise)
            self.note(f"BROKEN {promise}: {evidence}")

    async def expect(self, promise, what, wait):
        """Return the result of a wait, or None if it takes longer than is promised."""
        copy_seconds = (self.copy_bytes + QUEUED_BYTES_MAX) / LINK_RATE
        began = trio.current_time()
        with trio.move_on_after(COPIES * copy_seconds):
            result = await wait()
            copies = (trio.current_time() - began) / copy_seconds
            self.longest_wait = max(self.longest_wait, copies)
            self.note(f"{what} after {copies:.1f} copies")
            return result
        self.forbid(promise, f"no {what}")
        return None

    @property
    def copy_bytes(self):
        """Return the size of all keys, and of one more value that is on its way."""
        sizes = (self.load.size if key.startswith("hot") else 0 for key in self.written)
        bulk = sum(len(item.value) for item in keys(self.writer).items("bulk"))
        return sum(sizes) + bulk + self.load.size

    # -- steps --------------------------------------------------------------------------

    def put(self, key, size):
        """Set a key, or delete it if ``size`` is None."""
        number = next(self.numbers)
        self.written[key] = number
        if size is None:
            self.deleted[key] = number
            keys(self.writer).delete(key)
        else:
            keys(self.writer).set(key, number.to_bytes(8).ljust(size, b"."))

    def lacks(self, peer, key, number):
        """Return whether a peer has neither a certain write of a key, nor a later one."""
        value = keys(peer).get(key)
        if value is None:
            return self.deleted.get(key, 0) < number
        return int.from_bytes(value[:8]) < number

    async def rewrite(self, task_status):
        rate = self.rng.choice([2, 5]) * LINK_RATE
        writes_per_tick = max(1, round(rate * TICK / self.load.size))
        for key in range(self.load.keys):
            self.put(f"hot {key}", self.load.size)
        task_status.started()
        while True:
            await trio.sleep(writes_per_tick * self.load.size / rate)
            for _ in range(writes_per_tick):
                key = f"hot {self.rng.randrange(self.load.keys)}"
                if self.rng.random() < 0.1:
                    self.put(key, None)
                self.put(key, self.load.size)

    async def flush(self, timeout=None):  # noqa: ASYNC109 - passed on to `flush`
        self.put(f"token {self.rng.randrange(3)}", self.rng.choice([8, None]))
        owed = dict(self.written)
        late = await self.expect("stuck", "flush", lambda: keys(self.writer).flush(timeout))
        if late is None:
            return
        self.forbid("named", timeout is None and late)
        for peer in self.peers:
            if peer.is_ready and peer.local.name not in late:
                lacking = [key for key in owed if self.lacks(peer, key, owed[key])]
                self.forbid("lost", lacking[:3])

    async def run_member(self, name, task_status):
        config = Config.lan(name=name, seed=self.rng.randrange(1000), drain_timeout=0.1)
        async with open_cluster(config, Narrow(self.network.transport(name))) as member:
            task_status.started(member)
            await trio.sleep_forever()

    # -- scenes -------------------------------------------------------------------------

    async def flushes(self):
        async with trio.open_nursery() as nursery:
            for _ in range(5):
                nursery.start_soon(self.flush, self.rng.choice([None, None, 1, 5]))
                await trio.sleep(self.rng.uniform(0, 3))

    async def newcomer(self):
        await self.flush()
        peer = await self.nursery.start(self.run_member, f"peer{len(self.peers)}")
        await peer.join([self.writer.local.address])
        self.peers.append(peer)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.flush)
            await self.expect("stuck", "readiness", peer.wait_ready)

    async def broken_connection(self):
        self.rng.choice(
            list(driver_of(self.writer).features.expiring.mesh.senders.values())
        ).close()
        await self.flush()

    async def bulk_load(self):
        """Write more than the link carries in the time after which an overload is reported."""
        for key in range(int(1.2 * OVERLOAD_SECONDS)):
            self.put(f"bulk {key}", LINK_RATE)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.flush)
            while nursery.child_tasks:
                self.put("login", 100)
                self.forbid("alarm", self.writer.trouble())
                await trio.sleep(1)

    async def overload(self, scenes):
        async with trio.open_nursery() as nursery:
            await nursery.start(self.rewrite)
            # The time counts from the start of the backlog, which the first value does not join.
            # And the writer judges its lead only when the link takes another value.
            value_seconds = self.load.size / LINK_RATE
            await trio.sleep(OVERLOAD_SECONDS + 15 + 2 * value_seconds)
            self.forbid("silent", not is_overloaded(self.writer))
            # The warning follows at the next routine check, and a scene may end the overload.
            await trio.sleep(COMPARE_SECONDS)
            for scene in scenes:
                self.note(scene.__name__)
                await scene()
            nursery.cancel_scope.cancel()

    async def play(self, scene):
        async with trio.open_nursery() as self.nursery:
            self.writer = await self.nursery.start(self.run_member, "writer")
            await self.newcomer()
            if scene == "bulk_load" or (scene is None and self.rng.random() < 0.3):
                await self.bulk_load()
            scenes = [self.flushes, self.newcomer, self.broken_connection]
            if scene is None:
                await self.overload(self.rng.sample(scenes, 2))
            elif scene != "bulk_load":
                await self.overload([getattr(self, scene)])

            await self.flush()
            self.forbid("silent", is_overloaded(self.writer) and "the trouble stays")
            for peer in self.peers:
                self.forbid("apart", keys(peer).items() != keys(self.writer).items())
            self.nursery.cancel_scope.cancel()


def play(seed, scene=None):
    """Play one history, and return it. ``scene`` names its only scene."""
    rng = random.Random(seed)
    network = GossipNetwork(seed, latency=rng.choice([0.001, 0.02]))
    history = History(network, rng)
    network.run(history.play, scene)
    return history


def main(first, number):
    logging.disable(logging.WARNING)
    failures = 0
    for seed in range(first, first + number):
        history = play(seed)
        print(seed, history.load, f"{history.longest_wait:.1f} copies", *history.broken)
        if history.broken:
            failures += 1
            print(*history.story, sep="\n")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
