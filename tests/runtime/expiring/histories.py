"""Random histories of expiring keys, with deploys, kills, splits, old files and wrong clocks.

They run the real members. Reads are judged by what the users did, when a member becomes ready, when
a flush returns, and when the members have settled:

- ``late``: a key is gone at its deadline.
- ``lost``: until then, a member has it if it was flushed, or its writer has left gracefully.
- ``returned``: an older value does not come back.
- ``stuck``: members that can reach each other become ready, finish a flush, and agree.
- ``watch``: a watcher sees no value out of order, and ends up with the keys of its member.
- ``full``: a full map refuses new keys with its limit, and still renews those that it has.
- ``leak``: records and rows are freed after the map's ttl.
- ``clock``: a wrong clock is trouble, and a correct one is not.
- ``shared``: the shared keys stay as they are.

``fault_histories.py`` adds cut links, closed ports and pauses.

For counts: ``python -m tests.runtime.expiring.histories FIRST COUNT``.
"""

import logging
import random
import sys
import time
from collections import Counter
from datetime import timedelta
from itertools import count

import attrs
import trio

from tests.drivers import driver_of
from tests.runtime.finding.site import HOSTS, until
from trio_gossip import LocalProtocolError, open_member
from trio_gossip.testing import GossipNetwork

TTL, SKEW = 600, 60
KEYS = "abcdef"
LIMIT = 60
"""The number of records that stands in for 131,072 in a history."""
TICK = 0.003
"""Seconds between two writes of a key, which order their stamps, and the error of a deadline."""
PATIENCE = 60


@attrs.frozen(order=True)
class Write:
    """A call of ``set``, whose value starts with the number, or of ``delete``."""

    number: int
    key: str
    deadline: float


def learn(known, writes):
    for write in list(writes):
        known[write.key] = max(write, known.get(write.key, write))


@attrs.define(eq=False, repr=False)
class Worker:
    """One process.

    Attributes:
        known: The newest write of each key that it has made or read.
        watched: The values according to its watcher.
    """

    name: str
    host: str
    member: object = None
    serving: trio.Event = attrs.Factory(trio.Event)
    known: dict = attrs.Factory(dict)
    watched: dict = attrs.Factory(dict)

    @property
    def map(self):
        return self.member.expiring("sessions", ttl=TTL)

    @property
    def shown(self):
        return {item.key: int(item.value) for item in self.map.items()}

    @property
    def has_clock_trouble(self):
        return "clock" in (self.member.trouble() or [""])[0]

    @property
    def is_cut_off(self):
        return "cut off" in (self.member.trouble() or ())

    def __repr__(self):
        return f"{self.name}@{self.host}"


class History:
    """One history.

    Attributes:
        owed: The write of each key that every ready member must have, unless it has a newer one.
        seen: What has happened, for the counts.
    """

    def __init__(self, network, nursery, rng, store):
        self.settings = {}
        self.network, self.nursery, self.rng = network, nursery, rng
        self.store = store
        self.stores = dict.fromkeys(HOSTS, self.store)
        # Shared keys delay readiness too, which could hide a fault.
        self.shared = rng.choice([None, b"kept"])
        self.hosts = HOSTS[: rng.choice([2, 2, 3])]
        self.workers, self.writes, self.owed, self._numbers = [], [], {}, count(1)
        self.broken, self.seen, self.story = set(), set(), []

    @property
    def now(self):
        return self.network._calendar.offset + self.network.now  # true in a member's task too

    @property
    def ready(self):
        return [each for each in self.workers if each.serving.is_set()]

    def note(self, text):
        self.story.append(f"{trio.current_time():7.3f} {text}")

    # -- promises -----------------------------------------------------------------------

    def forbid(self, promise, evidence):
        if evidence:
            self.broken.add(promise)
            self.note(f"BROKEN {promise}: {evidence}")

    async def expect(self, promise, what, condition, seconds=PATIENCE):
        self.forbid(promise, not await until(condition, seconds) and f"waited for {what}")

    def judge(self, workers, moment):
        now = self.now
        ended = {each.key: each for each in self.writes if each.deadline <= now + TICK}
        for worker in workers:
            learn(worker.known, self.owed.values())
            keys = worker.map
            for key in sorted({*KEYS, *worker.known}):
                value, due = keys.get(key), worker.known.get(key)
                got = value and self.writes[int(value)]
                text = f"{moment}, {worker} reads {got and got.number} for {due}"
                if got:
                    left = got.deadline - now
                    is_exact = left > -TICK and abs(keys.time_left(key) - left) < TICK
                    self.forbid("late", not is_exact and text)
                    self.forbid("returned", due and got < due and text)
                    learn(worker.known, [got])
                elif due:
                    self.forbid("lost", not (key in ended and ended[key] >= due) and text)

    async def settle(self):
        workers, names = self.workers, {each.name for each in self.workers}

        def is_settled(worker):
            return (
                worker.member.is_ready
                and names <= {each.name for each in worker.member.members()}
                and worker.shown == workers[0].shown
                and worker.member.shared.get("flag") == self.shared
            )

        await self.expect("stuck", "readiness", lambda: self.ready == workers)
        await self.expect("stuck", "agreement", lambda: all(map(is_settled, workers)))
        self.judge(workers, "settled")
        # A message that is on its way while the date jumps looks like one from a slow clock.
        await self.judge_clocks(PATIENCE if "date jump" in self.seen else 0)

    async def judge_clocks(self, seconds):
        def is_calm():
            return not any(each.has_clock_trouble for each in self.workers)

        await self.expect("clock", "the trouble to end", is_calm, seconds)

    async def judge_watchers(self):
        for each in self.workers:
            await self.expect("watch", each, lambda it=each: it.watched == it.shown, 11)

    def leftovers(self):
        """Return the number of records in memory, and of rows in the files that are in use."""
        query = "SELECT count(*) FROM records WHERE tab = 'expiring'"
        files = [self.network._file(host, self.stores[host]) for host in self.hosts if self.store]
        maps = [
            it
            for each in self.workers
            for it in driver_of(each.member).features.expiring.usage().values()
        ]
        rows = sum(file.database.execute(query).fetchone()[0] for file in files)
        return rows + sum(each.records for each in maps)

    # -- steps --------------------------------------------------------------------------

    def launch(self, host, through=None):
        seeds = [each.member.local.address for each in through or self.ready]
        worker = Worker(f"w{next(self._numbers)}", host)
        self.workers.append(worker)
        self.note(f"start {worker}")

        async def main(_):
            async with open_member(
                join=seeds, store=self.stores[host], **self.settings
            ) as worker.member:
                await worker.member.wait_ready()
                self.note(f"{worker} is ready")
                self.judge([worker], "just ready")
                worker.serving.set()
                await self.watch(worker)
                await trio.sleep_forever()

        async def run():
            async with self.network.programs(main, worker.name, host=host):
                await trio.sleep_forever()

        self.nursery.start_soon(run)
        return worker

    async def watch(self, worker):
        newest = {}
        with worker.map.changes() as changes:
            async for change in changes:
                if change.value is None:
                    del worker.watched[change.key]
                else:
                    self.forbid("watch", int(change.value) < newest.get(change.key, 0) and change)
                    worker.watched[change.key] = newest[change.key] = int(change.value)

    async def start(self, hosts):
        """Start workers, while another one writes."""
        if not self.workers:
            self.launch(hosts[0])
            hosts = hosts[1:]
            await self.expect("stuck", "the first member", lambda: self.ready)
        for host in hosts:
            self.launch(host, [self.rng.choice(self.ready)])
        await trio.sleep(self.rng.uniform(0, 0.01))
        await self.work()
        await self.expect("stuck", "readiness", lambda: self.ready == self.workers)

    async def stop(self, workers, *, is_crash=False):
        """End workers, right after one of them has written."""
        writes = await self.write(self.rng.choice(workers))
        self.note(f"{'kill' if is_crash else 'stop'} {workers}")
        self.workers = [each for each in self.workers if each not in workers]
        async with trio.open_nursery() as nursery:
            for each in workers:
                end = self.network.crash if is_crash else self.network.terminate
                nursery.start_soon(end, each.name)
        return [] if is_crash else writes

    def put(self, worker, key, ttl, size=0):
        write = Write(len(self.writes), key, ttl and self.now + ttl)
        if ttl:
            worker.map.set(key, str(write.number).encode().ljust(size), ttl=ttl)
        else:
            worker.map.delete(key)
        self.note(f"{worker} writes {key}={write.number} for {ttl} s")
        self.writes.append(write)
        learn(worker.known, [write])
        return write

    async def write(self, worker):
        await trio.sleep(TICK)
        choice, keys = self.rng.choice, self.rng.sample(KEYS, 2)
        ttls = [TTL, TTL, TTL, 100, 0.3, 0]
        return [self.put(worker, key, choice(ttls), choice([0, 0, 40_000])) for key in keys]

    async def flush(self, worker, writes):
        with trio.move_on_after(PATIENCE) as scope:
            await worker.map.flush()
            self.note(f"{worker} has flushed")
            learn(self.owed, writes)
        self.forbid("stuck", scope.cancelled_caught and f"the flush of {worker}")
        self.judge(self.ready, "flushed")

    async def work(self):
        worker = self.rng.choice(self.ready)
        await self.flush(worker, await self.write(worker))

    def skip(self, *choices):
        seconds = self.rng.choice(choices or [0, 0, 99, 170, TTL - 5, TTL + 1, 86_400])
        self.note(f"{seconds:g} s pass")
        self.seen |= {"date jump"} if seconds else set()
        self.network.set_date(self.network.date + timedelta(seconds=seconds))

    # -- scenes -------------------------------------------------------------------------

    async def deadline(self):
        worker = self.rng.choice(self.workers)
        await trio.sleep(TICK)
        await self.flush(worker, [write := self.put(worker, self.rng.choice(KEYS), 0.5)])
        for offset in (-2 * TICK, 2 * TICK):
            await trio.sleep(max(0, write.deadline + offset - self.now))
            self.judge(self.workers, "at a deadline")
        await self.judge_watchers()

    async def deploy(self):
        has_surge = self.rng.random() < 0.5
        for old in list(self.workers):
            if has_surge:
                await self.start([old.host])
            learn(self.owed, await self.stop([old], is_crash=self.rng.random() < 0.2))
            if not has_surge:
                await self.start([old.host])

    async def reload(self):
        """Stop all workers at once, when their successor has joined but may not be ready."""
        old, new = list(self.workers), self.launch(self.hosts[0])
        with self.network.slow(0.02):
            await old[0].member.wait_member(new.name)
            learn(self.owed, await self.stop(old))
        await self.settle()
        await self.start(self.hosts[1:])

    async def rush(self):
        """Start workers together through different members. Each writes as soon as it is ready."""

        async def serve(worker, key):
            with trio.move_on_after(PATIENCE):
                await worker.serving.wait()
                await self.flush(worker, [self.put(worker, key, TTL)])

        old = list(self.workers)
        async with trio.open_nursery() as nursery:
            for each, key in zip(old, KEYS, strict=False):
                nursery.start_soon(serve, self.launch(each.host, [each]), key)
        learn(self.owed, await self.stop(old))

    async def full_stop(self):
        if is_crash := self.rng.random() < 0.5:
            self.seen.add("unsaved writes")
            await trio.sleep(0.7)  # until the earlier writes are saved
        writes = await self.stop(self.workers, is_crash=is_crash)
        self.skip()
        hosts = self.rng.sample(self.hosts, len(self.hosts))
        if self.rng.random() < 0.3:
            self.seen.add("lock")
            self.network.lock_store(hosts[0]).end_after(1)
        await self.start(hosts)
        await self.settle()
        learn(self.owed, writes)  # only their writer's file must have had them

    async def absence(self):
        worker = self.rng.choice(self.workers)
        learn(self.owed, await self.stop([worker]))
        await self.work()
        self.skip()
        await self.start([worker.host])

    async def split(self):
        one, other = self.rng.sample(self.workers, 2)
        writes = []
        is_long = self.rng.random() < 0.3
        if is_long:
            # A lone survivor that has not seen a peer crash can take minutes for its verdicts.
            # That limit is in docs/guides/failure_detection.md.
            await self.expect(
                "stuck", "a crash", lambda: len(other.member.members()) <= len(self.workers)
            )
        with self.network.isolate(one.host):
            if is_long:
                self.seen.add("long split")
                await self.expect(
                    "stuck", "a failure", lambda: len(other.member.members()) < len(self.workers)
                )
            for _ in range(2):
                writes += [*await self.write(one), *await self.write(other)]
                self.skip()
                await trio.sleep(0.2)
                self.judge(self.workers, "split")
        self.note("repair")
        await self.expect("stuck", "contact", lambda: not any(it.is_cut_off for it in (one, other)))
        await self.settle()
        await self.flush(one, [])
        await self.flush(other, writes)

    async def interruption(self):
        """Kill a member from which a new one may be fetching the keys."""
        old = self.rng.choice(self.workers)
        with self.network.slow(0.02):
            self.launch(next((host for host in HOSTS if host not in self.hosts), old.host))
            await trio.sleep(self.rng.uniform(0.05, 0.4))
            await self.stop([old], is_crash=True)
            await self.settle()
        self.hosts = [each.host for each in self.workers]

    async def orphan(self):
        """Kill a writer whose last writes have not reached all members."""
        writer, deaf = self.rng.sample(self.workers, 2)
        with self.network.cut(writer.host, deaf.host):
            await self.write(writer)
            await self.stop([writer], is_crash=True)
        await self.start([writer.host])

    async def late_file(self):
        """Start with empty disks beside the only file that has the keys, which is locked."""
        await self.stop(self.workers)
        first, *others = self.hosts
        self.stores |= dict.fromkeys(others, f"{next(self._numbers)}.db")
        self.network.lock_store(first).end_after(self.rng.uniform(0.1, 1.5))
        seed = self.launch(first)
        await self.expect("stuck", "the seed", lambda: seed.member)
        with self.network.slow((0.001, 0.03)):
            for host in others:
                self.launch(host, [seed])
            await self.settle()

    async def wrong_clock(self):
        wrong, *sound = self.rng.sample(self.workers, len(self.workers))
        ahead = self.rng.choice([-1, 1]) * self.rng.choice([300, 7200, 400 * 86_400])
        await self.flush(sound[0], [self.put(sound[0], "held", TTL)])
        self.note(f"clock of {wrong}: {ahead}")
        self.network.set_clock(wrong.host, ahead)
        wrong.member.expiring("other", ttl=TTL).set("a", b"")
        await self.expect("clock", "trouble", lambda: any(it.has_clock_trouble for it in sound))
        writes = await self.write(sound[0])
        self.judge(sound, "beside a wrong clock")
        flags = {each.member.shared.get("flag") for each in self.workers}
        self.forbid("shared", flags - {self.shared})
        self.network.set_clock(wrong.host, 0)
        await self.judge_clocks(PATIENCE)
        learn(self.owed, writes)

    async def fill(self):
        worker, writes, refusal = self.rng.choice(self.workers), [], ""
        await self.flush(worker, [self.put(worker, key, TTL) for key in KEYS])
        try:
            for number in range(LIMIT):
                writes.append(self.put(worker, f"k{number}", TTL))
        except LocalProtocolError as error:
            refusal = str(error)
        self.forbid("full", str(LIMIT) not in refusal and (refusal or "no refusal"))
        await self.flush(worker, writes)
        await self.work()

    async def play(self, steps, last):
        self.note(f"store {self.store}, shared {self.shared}")
        if self.rng.random() < 0.5:
            self.seen.add("loss")
            self.network.set_faults(latency=(0.0005, 0.02), loss=0.05)
        await self.start(self.hosts)
        if self.shared:
            self.workers[0].member.shared.set("flag", self.shared)
        await self.settle()
        scenes = [self.deadline, self.deploy, self.reload, self.absence, self.split]
        scenes += [self.interruption, self.orphan, self.rush]
        scenes += [self.full_stop, self.full_stop, self.late_file] if self.store else []
        endings = [getattr(self, last)] if last else [*scenes, self.wrong_clock, self.fill]
        last = self.rng.choice(endings)
        for scene in [*self.rng.choices(scenes, k=steps - 1), last]:
            self.note(scene.__name__)
            self.seen.add(scene.__name__)
            await trio.sleep(TICK)
            await scene()
            await self.settle()
        await self.judge_watchers()
        if self.rng.random() < 0.3:
            self.seen.add("all expired")
            self.skip(401 * 86_400 if last == self.wrong_clock else TTL + SKEW + 1)
            await self.expect("leak", "the last record", lambda: not self.leftovers())
            await self.judge_watchers()


def play(seed, *, steps=2, last=None, stores=(None, "gossip.db"), kind=History):
    """Play one history, and return it. ``last`` names its last scene."""
    network, rng = GossipNetwork(seed), random.Random(seed)

    async def main():
        async with trio.open_nursery() as nursery:
            history = kind(network, nursery, rng, rng.choice(stores))
            history.settings["expiring_records_max"] = LIMIT
            await history.play(steps, last)
            nursery.cancel_scope.cancel()
        return history

    return network.run(main)


def main(first, number, play=play):
    logging.getLogger().addHandler(logging.NullHandler())
    outcomes, seen, began = Counter(), Counter(), time.process_time()
    for played, seed in enumerate(range(first, first + number), 1):
        try:
            history = play(seed)
        except Exception as error:
            error.add_note(f"in the history with seed {seed}")
            raise
        outcomes.update(history.broken or ["kept"])
        seen.update(history.seen)
        if history.broken:
            cause = next(line for line in history.story if "BROKEN" in line)
            print(f"seed {seed}:", sorted(history.seen), cause, flush=True)
        if number == 1:
            print(*history.story, sep="\n")
        if played % 100 == 0 or played == number:
            cost = f"{(time.process_time() - began) / played:.2f} s of CPU"
            print(f"{played} histories of {cost}: {dict(outcomes)}, with {dict(seen)}", flush=True)
    return outcomes["kept"] < number


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
