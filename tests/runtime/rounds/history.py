"""Random histories of topics and presence, in which six members have the rounds of 400.

Histories with an odd seed lose all hints. ``python -m tests.runtime.rounds.history COUNT [FIRST]``
prints how often each promise was checked, and how often it failed.
"""

import logging
import random
import sys
from collections import Counter
from contextlib import AsyncExitStack, ExitStack, suppress
from itertools import count
from unittest import mock

import trio

from tests.runtime.rounds.ledger import ROUND, Fault, Ledger, Process, Span
from trio_gossip import Config, GossipError
from trio_gossip.services._hints import service
from trio_gossip.services._topics import log, publisher
from trio_gossip.testing import GossipNetwork

NAMES = tuple(f"m{number}" for number in range(6))
BUSY_SECONDS, FAULTY_SECONDS = 24.0, 14.0
LOG_BYTES = 120_000
MIXES = (
    (),
    ("flood",),
    ("deploy",),
    ("crash", "pause"),
    ("cut", "partition"),
    ("crash", "pause", "deploy", "cut", "partition", "flood", "lose_hints"),
)


class History:
    def __init__(self, seed):
        self.rng, self.network = random.Random(seed), GossipNetwork(seed)
        self.kinds = MIXES[seed // 2 % len(MIXES)]
        self.deafness = seed % 2
        self.ledger = Ledger({"m1", "m2"} if self.rng.random() < 0.2 else set())
        self.running, self.disturbed, self.users = {}, set(), count()
        # A fault that is drawn has no effect on a member that is already disturbed.
        self.played = set()

    def play(self):
        receive = service.Hints._handle
        patches = (
            (service, "round_seconds", lambda _: ROUND),
            (publisher, "PROMPT_READERS_MAX", 0),
            (service.Hints, "_handle", lambda *args: self.deafness or receive(*args)),
            (log, "LOG_BYTES_MAX", LOG_BYTES),
            (publisher, "POLL_BYTES", publisher.POLL_BYTES * LOG_BYTES // log.LOG_BYTES_MAX),
        )
        with ExitStack() as stack:
            for patch in patches:
                stack.enter_context(mock.patch.object(*patch))
            self.network.run(self._main)
        return self.ledger

    def _config(self, name):
        refused = self.ledger.strangers - {name} if name in self.ledger.strangers else ()
        return Config.lan(name=name, admit=lambda member: member.name not in refused)

    async def _main(self):
        network, ledger = self.network, self.ledger
        async with trio.open_nursery() as self.nursery, AsyncExitStack() as stack:
            await stack.enter_async_context(network.clusters("m0", config=self._config))
            for name in NAMES[1:]:
                await stack.enter_async_context(
                    network.cluster(name, join="m0", config=self._config)
                )
            await trio.sleep(2)
            for name in NAMES:
                self._begin(name)
            self.nursery.start_soon(self._observe)
            if self.deafness:
                ledger.faults.append(Fault(lambda *_: False))
            began = trio.current_time()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._use, began + BUSY_SECONDS)
                while self.kinds and trio.current_time() < began + FAULTY_SECONDS:
                    await trio.sleep(self.rng.uniform(1, 9))
                    nursery.start_soon(getattr(self, self.rng.choice(self.kinds)))
            is_cut = {"cut", "partition", "pause"} & {*self.kinds}
            await trio.sleep(40 if is_cut else ROUND + 2)
            ledger.check_topics()
            self.nursery.cancel_scope.cancel()

    # -- the application ------------------------------------------------------------------

    def _begin(self, name):
        process = self.running[name] = Process(self.network.cluster_of(name))
        self.ledger.processes.append(process)
        self.nursery.start_soon(self.ledger.read, process)
        self._subscribe(process, "all")

    def _subscribe(self, process, topic):
        if topic not in process.topics:
            process.messages.add(topic)
            span = process.topics[topic] = Span(process, topic)
            self.ledger.subscriptions[topic].append(span)

    def _publish(self, topic):
        if self.running:
            process = self.rng.choice(list(self.running.values()))
            process.cluster.publish(topic, b"%d" % len(self.ledger.published))
            self.ledger.published.append((trio.current_time(), process, topic))

    async def _use(self, until):
        rng = self.rng
        while trio.current_time() < until:
            await trio.sleep(rng.choice([0, 0.0003, 0.002, 0.15, 0.3]))
            if not self.running:
                continue
            process, newest = rng.choice(list(self.running.values())), int(trio.current_time())
            topic = f"t{rng.choice([rng.randrange(newest), newest - rng.randrange(5)])}"
            room, presence = f"r{rng.randrange(10)}", process.cluster.presence
            match rng.randrange(11):
                case 0 | 1:
                    self._subscribe(process, topic)
                    await trio.sleep(rng.choice([0, 0.0003, 0.01]))
                    self._publish(topic)
                case 2 if topic in process.topics:
                    process.messages.discard(topic)
                    process.topics.pop(topic).ended = trio.current_time()
                case 3 | 4:
                    span = Span(process, room, str(next(self.users)))
                    (block := ExitStack()).enter_context(presence.enter(room, span.who))
                    self.ledger.seats.append(span)
                    process.seats.append((block, span))
                case 5 | 6 if process.seats:
                    block, span = process.seats.pop(rng.randrange(len(process.seats)))
                    block.close()
                    span.ended = trio.current_time()
                case 7 if len(process.watches) < 2 and room not in process.watches:
                    process.watches[room] = presence.changes(room), Span(process, room)
                case _:
                    self._publish(rng.choice([topic, topic, "all"]))

    async def _observe(self):
        while True:
            await trio.sleep(0.5)
            for process in self.running.values():
                for other in set(self.running.values()) - process.has_seen:
                    member = process.cluster.member(other.name)
                    if member and member.is_active and member.life == other.cluster.local.life:
                        process.has_seen.add(other)
            if self.running:
                self.ledger.check_presence(self.rng.choice(list(self.running.values())))

    # -- faults ---------------------------------------------------------------------------

    def _fault(self, kind, concerns=lambda *_: False):
        """Return a block during which a fault concerns some pairs of members, and all hints."""
        self.played.add(kind)
        self.ledger.faults.append(fault := Fault(concerns))
        block = ExitStack()
        block.callback(lambda: setattr(fault, "ended", trio.current_time()))
        return block

    async def _restart(self, name, *, is_crash):
        if name in self.disturbed:
            return
        self.disturbed.add(name)
        with self._fault(
            "crash" if is_crash else "deploy", lambda *pair: is_crash and name in pair
        ):
            self.running.pop(name).ended = trio.current_time()
            if not is_crash:
                await self.network.cluster_of(name).leave()
            await self.network.crash(name)
            await trio.sleep(self.rng.choice([0.01, 1, 8] if is_crash else [0.01, 1]))
            with suppress(GossipError):
                await self.network.restart(name)
            self._begin(name)
        self.disturbed.remove(name)

    async def crash(self):
        await self._restart(self.rng.choice(NAMES), is_crash=True)

    async def deploy(self):
        for name in NAMES:
            await self._restart(name, is_crash=False)

    async def flood(self):
        """Publish so much on other topics that one member's log turns over in half a round."""
        name = self.rng.choice(NAMES)
        with self._fault("flood"):
            for _ in range(16):
                if name in self.running:
                    self.running[name].cluster.publish("noise", bytes(LOG_BYTES // 8))
                await trio.sleep(0.5)

    async def lose_hints(self):
        with self._fault("lose_hints"):
            self.deafness += 1
            await trio.sleep(self.rng.uniform(0.5, 10))
            self.deafness -= 1

    async def _impair(self, kind, name, inject, concerns):
        if name not in self.disturbed:
            self.disturbed.add(name)
            with self._fault(kind, concerns), inject():
                await trio.sleep(self.rng.choice([0.5, 3, 8, 25]))
            self.disturbed.remove(name)

    async def pause(self):
        name = self.rng.choice(NAMES)
        await self._impair(
            "pause", name, lambda: self.network.pause(name), lambda *pair: name in pair
        )

    async def cut(self):
        ends = self.rng.sample(NAMES, 2)
        await self._impair(
            "cut", ends[0], lambda: self.network.cut(*ends), lambda *pair: {*pair} == {*ends}
        )

    async def partition(self):
        """Split the cluster. When it heals each side accuses the other, which concerns all."""
        side = self.rng.sample(NAMES, self.rng.randint(1, 3))
        rest = [name for name in NAMES if name not in side]
        await self._impair(
            "partition", side[0], lambda: self.network.partition(side, rest), lambda *_: True
        )


def main(count, first=0):
    logging.disable(logging.WARNING)
    checked, failed = Counter(), Counter()
    for seed in range(first, first + count):
        ledger = History(seed).play()
        checked += ledger.checked
        failed += ledger.failed
        if ledger.failed:
            print(f"seed {seed}: {dict(ledger.failed)}", flush=True)
    for promise, number in sorted(checked.items()):
        print(f"{number:9} checked {failed[promise]:6} failed: {promise}")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
