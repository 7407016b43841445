"""Seeded random histories of jobs, which measure how long a job had two runners or none.

``python -m tests.runtime.jobs.histories KIND[,KIND...] SEEDS`` prints the figures.
"""

import logging
import random
import statistics
import sys
from collections import defaultdict
from contextlib import suppress

import trio

import trio_gossip
from tests.runtime.jobs.ledger import JobLedger, Kind, let_clocks_drift
from trio_gossip import JoinError, LocalProtocolError, open_cluster
from trio_gossip.testing import GossipNetwork

NAMES = ("a", "b", "c", "d", "e")
TAG = "role=worker"
KEYS = 8
PERIOD = 2


class Ledger:
    """A record of where each job runs, and of which periods were run.

    Attributes:
        jobs: The single calls and the warnings, for ``verdicts.py``.
    """

    def __init__(self, jobs):
        self.jobs = jobs
        self.at = defaultdict(list)
        self.overlaps, self.gaps = [], []
        self.tokens = {}
        self.falling = self.begun = 0
        self.misplaced = self.period_overlaps = 0
        self.periods = []
        self._since = {}

    def record(self, key, who, *, begins):
        now, runners = trio.current_time(), self.at[key]
        before = len(runners)
        if begins:
            runners.append(who)
            self.begun += 1
        elif who in runners:
            runners.remove(who)
        if min(before, 2) != min(len(runners), 2):
            if key in self._since and before != 1:
                (self.overlaps if before else self.gaps).append(now - self._since[key])
            self._since[key] = now

    def close(self):
        for key, runners in self.at.items():
            if len(runners) != 1:
                (self.overlaps if runners else self.gaps).append(
                    trio.current_time() - self._since[key]
                )


class World:
    """Five workers with the same jobs, one of them periodic. A job takes up to 0.5 s to stop."""

    def __init__(self, network, nursery, jobs, keys=KEYS, majority_of=None, *, sticky=False):
        self.network, self.nursery = network, nursery
        self.rng = random.Random(network.seed)
        self.keys = [f"job-{number}" for number in range(keys)]
        self.options = {"tag": TAG, "majority_of": majority_of, "sticky": sticky}
        self.ledger = Ledger(jobs)
        self.broken = defaultdict(trio.Event)
        self.in_period = set()

    def offer(self, cluster):
        for key in self.keys:
            self.nursery.start_soon(self._offer, cluster, key)
        self.nursery.start_soon(self._offer_periodic, cluster)

    async def _offer_periodic(self, cluster):
        with suppress(LocalProtocolError):
            await cluster.run_every("tick", PERIOD, self._tick, cluster, **self.options)

    async def _tick(self, cluster):
        self.ledger.periods.append(trio_gossip.current_job().period)
        self.ledger.period_overlaps += bool(self.in_period)
        self.in_period.add(cluster)
        try:
            await self.ledger.jobs.work(Kind.PERIODIC, cluster.local.name, self.rng.uniform(0, 1))
        finally:
            self.in_period.discard(cluster)

    async def _offer(self, cluster, key):
        with suppress(LocalProtocolError):
            while True:
                with suppress(ConnectionError):
                    await cluster.run_while_owner(key, self._job, cluster, key, **self.options)
                await trio.sleep(5)

    async def _job(self, cluster, key):
        ledger = self.ledger
        ledger.record(key, cluster, begins=True)
        token = trio_gossip.current_job().token
        ledger.falling += token <= ledger.tokens.get(key, 0)
        ledger.tokens[key] = token
        with ledger.jobs.calling(Kind.SINGLETON, cluster.local.name):
            try:
                await self.broken[key].wait()
                del self.broken[key]
                raise ConnectionError
            finally:
                with trio.CancelScope(shield=True):
                    await trio.sleep(self.rng.uniform(0, 0.5))
                ledger.record(key, cluster, begins=False)

    async def end(self, name):
        """Kill a process, and record that its jobs have stopped."""
        cluster = self.network.cluster_of(name)
        for key in self.keys:
            self.ledger.record(key, cluster, begins=False)
        self.ledger.jobs.note_stop(name, is_crash=True)
        await self.network.crash(name)

    async def start(self, name, **options):
        cluster = await self.network.restart(name, **options)
        self.offer(cluster)

    async def rest(self, least, most):
        await self.network.run_for(self.rng.uniform(least, most))

    async def planned(self):
        """Make one random change of a kind that occurs in a deploy."""
        network, name = self.network, self.rng.choice(NAMES)
        kind = self.rng.choice(["restart", "roll", "tag", "raise", "visitor", "two"])
        if kind in ("restart", "roll"):
            for each in NAMES if kind == "roll" else [name]:
                await self._restart(each)
                await self.rest(0, 2)
        elif kind == "two":
            async with trio.open_nursery() as nursery:
                first, second, seed = self.rng.sample(NAMES, 3)
                nursery.start_soon(self._restart, first, seed)
                nursery.start_soon(self._restart, second, seed)
        elif kind == "tag":
            network.cluster_of(name).update_tags({"role": "idle"})
            await self.rest(0, 5)
            network.cluster_of(name).update_tags({"role": "worker"})
        elif kind == "raise":
            self.broken[self.rng.choice(self.keys)].set()
        else:
            async with network.cluster("visitor", join=name, tags={"role": "worker"}) as visitor:
                await self.rest(0, 10)
                await visitor.leave()
        await self.rest(0, 6)

    async def _restart(self, name, seed=None):
        await self.network.cluster_of(name).leave()
        await self.end(name)
        await self.rest(0, 3)
        await self.start(name, join=seed or self.rng.choice([n for n in NAMES if n != name]))

    async def kill(self):
        name = self.rng.choice(NAMES)
        await self.end(name)
        await self.rest(0, 15)
        await self.start(name)
        await self.rest(5, 10)

    async def cut(self):
        network, order = self.network, self.rng.sample(NAMES, 5)
        kind = self.rng.choice(["one", "two", "link", "deaf", "ports"])
        if kind == "link":
            faults = [network.cut(order[0], order[1])]
        elif kind == "ports":
            faults = [network.firewall(target=order[0])]
        elif kind == "deaf":
            faults = [network.cut(other, order[0]) for other in order[1:]]
        else:
            size = 1 if kind == "one" else 2
            faults = [network.partition(order[:size], order[size:])]
        await self.rest(1, 40)
        for fault in faults:
            fault.end()
        await self.rest(0, 20)

    async def hiccup(self):
        """Pause or isolate a member for less time than it takes to declare it failed."""
        name = self.rng.choice(NAMES)
        is_pause = self.rng.random() < 0.5
        with self.network.pause(name) if is_pause else self.network.isolate(name):
            await self.rest(0, 8 if is_pause else 3)
        await self.rest(5, 10)


KINDS = {
    "planned": ("planned", None, 0.0),
    "planned-majority": ("planned", 5, 0.0),
    "planned-lossy": ("planned", None, 0.05),
    "kills": ("kill", None, 0.0),
    "kills-majority": ("kill", 5, 0.0),
    "cuts": ("cut", None, 0.0),
    "cuts-majority": ("cut", 5, 0.0),
    "hiccups": ("hiccup", None, 0.0),
}


async def history(network, jobs, kind, steps=6):
    """Run one history and return its ledger. ``kind`` may end with ``-sticky``."""
    if kind == "start":
        return await start_at_once(network, jobs)
    step, majority_of, loss = KINDS[kind.removesuffix("-sticky")]
    async with (
        network.clusters(*NAMES, tags={"role": "worker"}) as members,
        trio.open_nursery() as nursery,
    ):
        sticky = kind.endswith("-sticky")
        world = World(network, nursery, jobs, majority_of=majority_of, sticky=sticky)
        for member in members:
            world.offer(member)
        await network.run_for(2)
        network.set_faults(loss=loss)
        for _ in range(steps):
            await getattr(world, step)()
        await network.run_for(30 if step == "cut" else 10)  # time to heal
        return _end(world, [network.cluster_of(name) for name in NAMES])


async def start_at_once(network, jobs):
    """Start all members within two seconds, with two seeds."""

    async def live(name):
        await world.rest(0, 2)
        config = trio_gossip.Config.lan(
            name=name, tags={"role": "worker"}, seed=world.rng.getrandbits(32), incarnation=1
        )
        async with open_cluster(config, network.transport(name)) as cluster:
            with suppress(JoinError):
                await cluster.join(["a:7946", "b:7946"])
            members.append(cluster)
            world.offer(cluster)
            await trio.sleep_forever()

    members = []
    async with trio.open_nursery() as nursery:
        world = World(network, nursery, jobs)
        for name in NAMES:
            nursery.start_soon(live, name)
        await network.run_for(30)
        return _end(world, members)


def _end(world, members):
    ledger, world.ledger = world.ledger, Ledger(JobLedger(world.network))
    ledger.close()
    for key in world.keys:
        runners = [each.local.name for each in ledger.at[key]]
        is_at_owner = runners == [members[0].owners(key, tag=TAG)[0].name]
        ledger.misplaced += len(runners) != 1 if world.options["sticky"] else not is_at_owner
    world.nursery.cancel_scope.cancel()
    return ledger


def play(kind, seed, steps=6):
    network = GossipNetwork(seed=seed)
    let_clocks_drift(network)
    jobs = JobLedger(network)
    with jobs.listening():
        return network.run(history, network, jobs, kind, steps)


if __name__ == "__main__":
    logging.disable()
    for kind in sys.argv[1].split(","):
        ledgers = {seed: play(kind, seed) for seed in range(int(sys.argv[2]))}
        overlaps = [each for ledger in ledgers.values() for each in ledger.overlaps if each]
        gaps = sorted(each for ledger in ledgers.values() for each in ledger.gaps) or [0.0]
        print(
            f"{kind}: runs {sum(each.begun for each in ledgers.values())};"
            f" overlaps {len(overlaps)}, {sum(overlaps):.1f} s, max {max(overlaps, default=0):.2f};"
            f" gaps {sum(gaps):.1f} s, median {statistics.median(gaps):.4f},"
            f" p99 {gaps[len(gaps) * 99 // 100]:.3f}, max {gaps[-1]:.3f}"
            f" (seed {max(ledgers, key=lambda seed: max(ledgers[seed].gaps, default=0))});"
            f" falling tokens {sum(each.falling for each in ledgers.values())};"
            f" misplaced {sum(each.misplaced for each in ledgers.values())};"
            f" repeated periods"
            f" {sum(len(each.periods) - len({*each.periods}) for each in ledgers.values())};"
            f" seeds with overlap {[s for s, each in ledgers.items() if any(each.overlaps)][:5]}",
            flush=True,
        )
