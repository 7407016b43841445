"""Random histories of expiring keys with cut links, closed ports, partitions and pauses.

Members write and flush throughout each fault, and while it heals. Besides the promises of
``histories.py``, these hold:

- ``stuck``: each flush ends, and one with a timeout ends by then.
- ``lost``, ``returned``: a member has a flushed write whenever it is ready, if the writer counted
  it as alive throughout and did not name it. So has one that has caught up after a fatal pause.
- ``named``: a flush names no failed member, and nobody in a healthy cluster.
- ``skipped``: a healthy cluster skips nobody.
- ``refused``: only a member that is cut off cannot flush.
- ``unready``: only its own fatal pause makes a member unready.
- ``unaware``: a fatal pause does make it unready.

For counts: ``python -m tests.runtime.expiring.fault_histories FIRST COUNT``.
"""

import sys
from collections import Counter
from contextlib import contextmanager
from functools import partial

import trio

from tests.drivers import driver_of
from tests.runtime.expiring import histories
from tests.runtime.expiring.histories import KEYS, PATIENCE, TICK, TTL, History, learn
from trio_gossip import MemberFailed, PeerUnreachableError

HOSTS = ("10.9.0.1", "10.9.0.2", "10.9.0.3", "10.9.0.4")
HEALING = 4
"""Seconds after a fault during which the members go on writing."""


class FaultHistory(History):
    """One history. Each host has one worker.

    Attributes:
        failures: How often each worker has declared each name failed.
        paused: The workers that are paused.
        absent: The workers that may be unready, because of a pause in this scene.
        flushed: The newest flushed write of each key.
        missed: For each resumed worker that has yet to catch up, the writes that it must fetch.
    """

    def __init__(self, network, nursery, rng, store):
        super().__init__(network, nursery, rng, store)
        self.hosts = HOSTS[: rng.choice([3, 3, 4])]
        self.stores = dict.fromkeys(HOSTS, store)
        self.shared = None  # shared keys delay readiness too
        self.failures = Counter()
        self.paused = set()
        self.absent = set()
        self.flushed = {}
        self.missed = {}

    # -- promises -----------------------------------------------------------------------

    async def count_failures(self, worker):
        with worker.member.events() as events:
            async for event in events:
                if isinstance(event, MemberFailed):
                    self.note(f"{worker} declares {event.member.name} failed")
                    self.failures[worker, event.member.name] += 1

    def follow(self, worker):
        """Count the failures that a worker declares, and judge each change of its readiness."""
        self.nursery.start_soon(self.count_failures, worker)
        was_ready = True

        def check():
            nonlocal was_ready
            if worker.member.is_ready == was_ready or worker not in self.workers:
                return
            was_ready = worker.member.is_ready
            self.note(f"{worker} is {'ready' if was_ready else 'unready'}")
            if was_ready:
                learn(worker.known, self.missed.pop(worker, ()))
                self.judge([worker], "ready again")
            else:
                self.forbid("unready", worker not in self.absent and worker)

        driver_of(worker.member).features.readiness.listeners.append(check)

    def peers_of(self, writer):
        """Return the workers that a writer counts as alive, with its count of their failures."""
        names = {each.name for each in writer.member.members() if each.is_active}
        return {it: self.failures[writer, it.name] for it in self.workers if it.name in names}

    async def login(self, writer, timeout):  # noqa: ASYNC109 - passed on to `flush`
        """Write and flush, judge the result, and return the names in it."""
        before = self.peers_of(writer)
        write = self.put(writer, self.rng.choice(KEYS), self.rng.choice([TTL, TTL, TTL, 0]))
        with trio.move_on_after(2 * PATIENCE if timeout is None else timeout + TICK) as scope:
            try:
                late = await writer.map.flush(timeout)
            except PeerUnreachableError:
                self.forbid("refused", writer not in self.absent and writer)
                return ()
        if scope.cancelled_caught:
            self.forbid("stuck", f"the flush of {writer} with a timeout of {timeout}")
            return ()

        self.note(f"{writer} has flushed {write.number}, and names {late}")
        after = self.peers_of(writer)
        self.forbid("named", set(late) - {each.name for each in after})
        if late:
            self.seen.add("skipped" if timeout is None else "timed out")
        else:
            learn(self.flushed, [write])
        for worker, failures in before.items():
            if after.get(worker) == failures and worker.name not in late:
                learn(worker.known, [write])
        self.judge([each for each in self.ready if each.member.is_ready], "flushed")
        return late

    async def judge_health(self):
        def is_calm():
            return not any(each.member.trouble() for each in self.workers)

        await self.expect("skipped", "the trouble to end", is_calm)
        self.absent.clear()
        for worker in self.workers:
            await trio.sleep(TICK)
            self.forbid("named", await self.login(worker, None))

    # -- steps --------------------------------------------------------------------------

    async def traffic(self, logins, seconds):
        """Start logins at random members for some time. They may outlast it."""
        with trio.move_on_after(seconds):
            while True:
                await trio.sleep(self.rng.choice([TICK, 0.05, 0.5, seconds / 2]))
                writer = self.rng.choice([it for it in self.ready if it not in self.paused])
                logins.start_soon(self.login, writer, self.rng.choice([None, None, 0, 0.01, 1]))

    async def endure(self, fault, seconds):
        """Keep up a fault while members write, and wait until all flushes have ended."""
        async with trio.open_nursery() as logins:
            await self.traffic(logins, 0.1)
            with fault():
                self.note(f"for {seconds} s")
                await self.traffic(logins, seconds)
            self.note("repair")
            await self.traffic(logins, HEALING)

    async def outlast(self, fault):
        """Keep up a fault that fails nobody, for a time or until a flush has ended despite it."""
        if self.rng.random() < 0.5:
            await self.endure(fault, self.rng.choice([1, 5, 12]))
            return
        with fault():
            async with trio.open_nursery() as logins:
                await self.traffic(logins, 1)
                for worker in self.ready:
                    await trio.sleep(TICK)
                    logins.start_soon(self.login, worker, None)
                await self.traffic(logins, 12)
        self.note("repair")

    @contextmanager
    def pausing(self, worker):
        self.note(f"pause {worker}")
        others = [each for each in self.workers if each is not worker]
        self.paused.add(worker)
        self.absent.add(worker)
        with self.network.pause(worker.name):
            yield
            if not any(worker in self.peers_of(each) for each in others):
                self.seen.add("failed in a pause")
                self.missed[worker] = list(self.flushed.values())
        self.paused.remove(worker)

    # -- scenes -------------------------------------------------------------------------

    async def cut_link(self):
        one, other = self.rng.sample(self.hosts, 2)
        is_both_ways = self.rng.random() < 0.7

        @contextmanager
        def cutting():
            self.note(f"cut {one} from {other}, both ways: {is_both_ways}")
            with self.network.cut(one, other):
                if is_both_ways:
                    with self.network.cut(other, one):
                        yield
                else:
                    yield

        await self.outlast(cutting)

    async def closed_port(self):
        """Add a host that accepts no TCP. A firewall would spare the connections of an old one."""
        host = f"10.9.1.{len(self.hosts)}"
        self.hosts += (host,)
        self.stores[host] = self.store
        self.network.add_host(host)

        @contextmanager
        def joining():
            with self.network.firewall(target=host, datagrams=True):
                self.launch(host)
                yield

        await self.outlast(joining)
        await self.settle()
        self.follow(self.workers[-1])

    async def partition(self):
        if len(self.hosts) < 4:  # a side of one member is isolated, which is another matter
            await self.cut_link()
            return
        hosts = self.rng.sample(self.hosts, len(self.hosts))
        self.note(f"part {hosts[:2]} from {hosts[2:]}")
        parting = partial(self.network.partition, set(hosts[:2]), set(hosts[2:]))
        await self.endure(parting, self.rng.choice([2, 8, 15]))

    async def pause(self, *choices):
        worker = self.rng.choice(self.workers)
        await self.endure(partial(self.pausing, worker), self.rng.choice(choices))
        await self.expect("unaware", f"{worker} to catch up", lambda: not self.missed)

    async def short_pause(self):
        await self.pause(0.3, 2, 6)

    async def fatal_pause(self):
        await self.pause(10.5, 12, 16)

    async def long_pause(self):
        await self.pause(self.workers[0].member.config.reap_time + 15)

    async def play(self, steps, last):
        await self.start(self.hosts)
        await self.settle()
        self.owed.clear()  # from now on, writes are owed to single workers
        for worker in self.workers:
            self.follow(worker)
        scenes = [self.cut_link, self.closed_port, self.partition]
        scenes += [self.short_pause, self.fatal_pause, self.long_pause]
        last = getattr(self, last) if last else self.rng.choice(scenes)
        await self.judge_health()
        for scene in [*self.rng.choices(scenes, k=steps - 1), last]:
            self.note(scene.__name__)
            self.seen.add(scene.__name__)
            await scene()
            await self.settle()
            await self.judge_health()
        self.workers = []  # they become unready as they stop


def play(seed, *, steps=1, last=None):
    """Play one history, and return it. ``last`` names its last scene."""
    return histories.play(seed, steps=steps, last=last, stores=[None], kind=FaultHistory)


if __name__ == "__main__":
    sys.exit(histories.main(*map(int, sys.argv[1:]), play=play))
