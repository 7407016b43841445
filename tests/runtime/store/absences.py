"""Random histories in which hosts with stores are away for months. They run the real members.

Some files are locked at the start, and so are read only after their member has met others.

The promises, which are judged by what the users did:

- ``returned``: a deleted key never appears on a host that has seen its deletion.
- ``silent``: where that cannot be promised, a warning names the key. That is the case after a
  partition of running members, after both sides of an absence have forgotten deletions, and after
  a clock was far ahead, which reorders the tombstones.
- ``aside``: no key is set aside that was written while the cluster was in step.
- ``lost``: every other key is there at the end, or can be restored.
- ``differ``: all members have the same keys at the end.
- ``noisy``: no store is reported as foreign, unless a new one was written apart from the others.

For counts: ``python -m tests.runtime.store.absences FIRST COUNT``.
"""

import logging
import random
import sys
from collections import Counter
from datetime import timedelta
from itertools import count
from unittest.mock import patch

import attrs
import trio

from tests.runtime.finding.site import is_whole, open_site, until
from trio_gossip.services._state.records import StateLimits
from trio_gossip.testing import GossipNetwork

HOSTS = [f"10.9.0.{number}" for number in range(1, 5)]
REMEMBERED = 12
DAY = 86_400
CLOCK_ERRORS = [0, 50, -50, 7200, -7200, 400 * DAY, -400 * DAY]


def remembering(deletions=REMEMBERED):
    """Return a block in which members keep only a few old tombstones."""
    of = StateLimits.of
    return patch.object(StateLimits, "of", lambda it: attrs.evolve(of(it), deletions=deletions))


def shown(worker):
    return {item.key for item in worker.member.shared.items()}


class History:
    """One history.

    Attributes:
        current: The hosts whose store or workers have every deletion so far.
        kept: The keys that were written in step, and not deleted.
        apart: The keys that were written on hosts that were not in step.
        excused: The deleted keys that may return with a warning.
    """

    def __init__(self, site, nursery, rng, *, may_fork):
        self.site, self.network, self.rng, self.may_fork = site, site.network, rng, may_fork
        self._nursery, self._numbers = nursery, count()
        self.stores = dict.fromkeys(HOSTS, "gossip.db") | {HOSTS[-1]: rng.choice([None, "a.db"])}
        self.current = set(HOSTS)
        self.kept, self.apart, self.deleted, self.excused = set(), set(), set(), set()
        self.broken, self.story = set(), []
        self.has_new_disk = self.was_far_ahead = False
        for host in HOSTS:
            self.network.add_host(host)

    @property
    def up(self):
        return sorted({each.host for each in self.site.workers})

    def note(self, text):
        self.story.append(f"{trio.current_time():7.2f} {text}")

    def some(self, hosts):
        return self.rng.sample(hosts, self.rng.randint(1, len(hosts))) if hosts else []

    async def settle(self):
        workers = self.site.workers

        def agree():
            if not all(each.ready_after is not None for each in workers) or not is_whole(workers):
                return False
            return all(shown(each) == shown(workers[0]) for each in workers)

        await until(agree, 60)
        await trio.sleep(1.5)
        if self.current & set(self.up):
            self.current |= set(self.up)
            self.kept |= self.apart & shown(workers[0])

    async def watch(self, worker):
        await worker.opened.wait()
        with worker.member.shared.changes() as changes:
            async for change in changes:
                if change.value is not None and change.key in self.deleted - self.excused:
                    self.broken.add("returned")
                    self.note(f"{change.key} has returned on {worker}")

    async def unlock(self, lock, seconds):
        await trio.sleep(seconds)
        lock.end()

    async def start(self, hosts):
        async with trio.open_nursery() as locks:
            await self.launch(hosts, locks)
        await trio.sleep(1)  # until the locked files are read
        await self.settle()

    async def launch(self, hosts, locks):
        for host in hosts:
            is_late = self.rng.random() < 0.25
            if is_late:
                self.note(f"lock on {host}")
                lock = self.network.lock_store(host)
                locks.start_soon(self.unlock, lock, self.rng.choice([1, 4, 8]))
            options = {"key": None, "join": HOSTS, "store": self.stores[host]}
            workers = self.site.launch(host, self.rng.choice([1, 1, 2]), **options)
            self.note(f"start {workers}{'' if host in self.current else ', not in step'}")
            is_informed = host in self.current and self.stores[host] and not is_late
            for worker in workers if is_informed else ():
                self._nursery.start_soon(self.watch, worker)
            await trio.sleep(self.rng.choice([0, 0, 0.002, 0.1, 3]))

    async def stop(self, hosts):
        is_crash = self.rng.random() < 0.3
        self.note(f"{'kill' if is_crash else 'stop'} {hosts}")
        await self.site.stop([w for w in self.site.workers if w.host in hosts], is_crash=is_crash)
        self.current -= {host for host in hosts if not self.stores[host]}
        await self.settle()

    def write(self, workers, keys):
        for _ in range(self.rng.randint(1, 3)):
            self.rng.choice(workers).member.shared.set(key := f"k{next(self._numbers)}", b"1")
            keys.add(key)
            self.note(f"set {key}")

    async def delete(self, workers):
        """Delete a few keys, and then enough others to forget that. Return the first."""
        await until(lambda: all(shown(each) == shown(workers[0]) for each in workers))
        present = sorted(shown(workers[0]) & self.kept)
        keys = set(self.rng.sample(present, min(len(present), self.rng.randint(0, 2))))
        self.note(f"delete {sorted(keys)} on {workers}")
        self.kept -= keys
        self.apart -= keys
        self.excused |= keys if self.was_far_ahead else set()
        for key in sorted(keys):
            self.rng.choice(workers).member.shared.delete(key)
        await until(lambda: not any(keys & shown(each) for each in workers))
        for _ in range(2 * REMEMBERED):
            self.rng.choice(workers).member.shared.delete(f"t{next(self._numbers)}")
        await trio.sleep(2)
        return keys

    async def wait_days(self):
        days = self.rng.choice([0, 1, 3, 200])
        self.note(f"{days} days pass")
        self.network.set_date(self.network.date + timedelta(days=days))
        await trio.sleep(5)  # until the members have noticed the date

    # -- scenes -------------------------------------------------------------------------

    async def work(self):
        workers, stored = self.site.workers, {host for host in self.up if self.stores[host]}
        if not stored:
            return
        if stored <= self.current:
            self.write(workers, self.kept)
            await self.settle()
            self.deleted |= await self.delete(workers)
            self.current = set(self.up)
        else:
            self.write(workers, self.apart)
            if self.may_fork:  # now each side has missed deletions of the other
                self.apart, self.kept = self.apart | self.kept, set()
                self.excused |= self.deleted
                self.current = set()
                await self.delete(workers)
        await self.wait_days()

    async def leave(self):
        await self.stop(self.some(self.up))

    async def come(self):
        await self.start(self.some([host for host in HOSTS if host not in self.up]))

    async def full_stop(self):
        await self.stop(self.up)
        await self.wait_days()
        await self.come()

    async def new_disk(self):
        for host in self.some([h for h in HOSTS[:-1] if h not in {*self.up, *self.current}])[:1]:
            if self.apart - self.kept:  # it may have the only copy
                return
            self.has_new_disk = True
            self.note(f"new disk on {host}")
            self.stores[host] = f"{next(self._numbers)}.db"

    async def wrong_clock(self):
        host, ahead = self.rng.choice(HOSTS), self.rng.choice(CLOCK_ERRORS)
        self.note(f"clock of {host}: {ahead}")
        self.network.set_clock(host, ahead)
        self.was_far_ahead |= ahead > DAY

    async def partition(self):
        if len(self.up) < 2 or not set(self.up) <= self.current:
            return
        one, other = self.up[:1], self.up[1:]
        self.note(f"partition of {one}")
        with self.network.partition(one, other):
            for side in (one, other):
                self.write(workers := [w for w in self.site.workers if w.host in side], self.kept)
                keys = await self.delete(workers)
                self.deleted, self.excused = self.deleted | keys, self.excused | keys
            self.network.set_date(self.network.date + timedelta(days=3))
            await trio.sleep(5)
        self.current = set(self.up)
        await self.settle()

    async def play(self, steps):
        await self.start(self.rng.sample(HOSTS, len(HOSTS)))
        await self.work()
        scenes = [*(self.work, self.come, self.leave) * 2, self.full_stop, self.new_disk]
        scenes += [self.wrong_clock, self.partition]
        for _ in range(steps):
            await self.rng.choice(scenes)()
        await self.start([host for host in HOSTS if host not in self.up])
        for host in HOSTS:
            self.network.set_clock(host, 0)
        await self.settle()
        await self.judge()

    async def judge(self):
        workers, log = self.site.workers, [t for ts in self.site.warnings.values() for t in ts]
        keys = shown(workers[0])
        found = {
            "differ": any(shown(each) != keys for each in workers),
            "returned": keys & self.deleted - self.excused,
            "silent": [key for key in keys & self.excused if not any(repr(key) in t for t in log)],
            "aside": self.kept - keys,
            "noisy": not (self.has_new_disk and self.apart) and "another installation" in str(log),
        }
        for worker in workers if self.apart - keys else ():
            aside = {item.key for item in worker.member.shared.items_set_aside()}
            for key in sorted(aside & self.apart):
                worker.member.shared.restore(key)
        await self.settle()
        found["lost"] = self.apart - shown(workers[0])
        for promise, evidence in found.items():
            if evidence:
                self.broken.add(promise)
                self.note(f"{promise}: {evidence}")


def play(seed, *, steps=14):
    """Play one history, and return it."""
    network, rng = GossipNetwork(seed), random.Random(seed)

    async def main():
        async with open_site(network) as site, trio.open_nursery() as nursery:
            history = History(site, nursery, rng, may_fork=seed % 4 == 3)
            await history.play(steps)
            nursery.cancel_scope.cancel()
        return history

    with remembering():
        return network.run(main)


def main(first, number):
    logging.getLogger().addHandler(logging.NullHandler())
    outcomes = Counter()
    for seed in range(first, first + number):
        history = play(seed)
        outcomes.update(history.broken or ["kept"])
        if history.broken:
            print(f"seed {seed}:", *sorted(history.broken), flush=True)
        if number == 1:
            print(*history.story, *history.site.warnings.items(), sep="\n")
    print(dict(outcomes))


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
