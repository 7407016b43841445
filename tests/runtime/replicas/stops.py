"""Holders that stop while they answer writes, with drifting clocks and a call that may hang."""

import logging
import random
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from itertools import count

import trio

from tests.drivers import driver_of
from tests.runtime.replicas.losses import REPORTS, Account
from trio_gossip import GossipError, open_member
from trio_gossip.testing import GossipNetwork

DRAIN_SECONDS = 8
"""The default ``drain_timeout``."""

DRAINS = "leave", "block", "error", "sigterm", "skip work", "skip all"
"""The ways to stop with a drain. The last two cut it short, as Ctrl-C does with threads."""

_ACCOUNT = ContextVar("account", default=None)


@dataclass
class Stop:
    """How one holder stops.

    Attributes:
        how: One of ``DRAINS``, or ``"kill"``.
        at: Seconds after the calls have begun.
        hangs: Whether a call outlasts the drain. The writes then go on until it is cut.
        cut_after: Seconds after which a drain is cut short, if ``how`` says so.
        has_rejoined: Whether the holder has left and joined again before.
    """

    how: str
    at: float = 0
    hangs: bool = True
    cut_after: float = 6
    has_rejoined: bool = False


class Holder:
    """A program with a replica of words, each of which a call writes after a delay."""

    def __init__(self, name, save):
        self.account = Account(name)
        self.member = None
        self.ending = trio.Event()
        self.raises = False
        self._save = save

    async def main(self, _name):
        _ACCOUNT.set(self.account)
        words = self.account.words
        with suppress(ZeroDivisionError):
            async with open_member(join=["client:7946"], store="gossip.db") as self.member:
                replica = await self.member.replicate(
                    "words",
                    snapshot=lambda: b" ".join(sorted(words)),
                    merge=lambda data: words.update(data.split()),
                    save=self._save,
                )

                @self.member.answers("write")
                async def write(question):
                    word, seconds = question.payload.split()
                    await trio.sleep(float(seconds))
                    words.add(word)
                    replica.publish(word)
                    return b""

                await self.ending.wait()
                if self.raises:
                    raise ZeroDivisionError


class Stops:
    """One history.

    Args:
        seed: The source of all randomness.
        stops: For each holder, its :class:`Stop`, or None if it stays.
        save: Whether the holders save the replica, each on its own host.
        writes: The number of writing calls to each holder that stops.

    Attributes:
        accounts: What each holder has done.
        saved: The words that the stores have in the end.
    """

    def __init__(self, seed, stops, *, save, writes=30):
        self.network = GossipNetwork(seed)
        self._rng = random.Random(seed)
        self._stops = {f"h{number}": stop for number, stop in enumerate(stops)}
        self._holders = {name: Holder(name, save) for name in self._stops}
        self._save = save
        self._writes = writes
        self._numbers = count()
        self.accounts = [holder.account for holder in self._holders.values()]
        self.saved = set()

    def play(self):
        with _recording_reports():
            self.network.run(self._run)
        return self

    async def _run(self):
        network = self.network
        network.set_faults(latency=self._rng.choice([0.0005, 0.02, (0.001, 0.03)]))

        async def main(name):
            await self._holders[name].main(name)

        async with network.cluster("client") as client, trio.open_nursery() as background:
            async with network.programs(main, *self._holders):
                background.start_soon(self._drift)
                await trio.sleep(4 + self._rng.random())
                for name, stop in self._stops.items():
                    if stop and stop.has_rejoined:
                        await self._rejoin(self._holders[name].member)
                async with trio.open_nursery() as nursery:
                    for name, stop in self._stops.items():
                        if stop:
                            self._start_calls(nursery, client, name, stop)
                            nursery.start_soon(self._stop, name, stop)
                await trio.sleep(3)
            background.cancel_scope.cancel()
        if self._save:
            for name in self._holders:
                await self._read_store(name)

    async def _drift(self):
        rates = {name: self._rng.uniform(-1e-3, 1e-3) for name in self._holders}
        while True:
            for name, rate in rates.items():
                self.network.set_clock(name, rate * self.network.now)
            await trio.sleep(0.7)

    async def _rejoin(self, member):
        await member.leave()
        await member.join(["client:7946"])
        await self.network.wait_agreed()
        await trio.sleep(2)

    def _start_calls(self, nursery, client, name, stop):
        last = 1.5 * DRAIN_SECONDS if stop.hangs else self._rng.choice([1, 1, 6])
        delays = [self._rng.uniform(0, last) for _ in range(self._writes)]
        if delays and stop.how.startswith("skip"):
            delays.append(0)  # an early cut can come before all the other writes
        if stop.hangs:
            # One write is answered just before the cut, which the next periodic save would miss.
            delays += [0.5 + DRAIN_SECONDS - 0.1, 1000]
        for delay in delays:
            nursery.start_soon(self._write, client, name, stop.at + delay)

    async def _write(self, client, name, seconds):
        word = b"w%d" % next(self._numbers)
        with suppress(GossipError):
            await client.ask(name, "write", b"%s %f" % (word, seconds), timeout=30)
            self._holders[name].account.answered.add(word)

    async def _stop(self, name, stop):
        holder = self._holders[name]
        account = holder.account
        _ACCOUNT.set(account)  # a drain logs in the context of the task that has started it
        await trio.sleep(0.5 + stop.at)  # the calls have arrived by then
        if stop.how == "kill":
            await self.network.crash(name)
            account.ended = self.network.now
            return

        account.began = self.network.now
        account.is_cut = stop.how == "skip all"
        account.is_rushed = stop.how == "skip all" and stop.cut_after < DRAIN_SECONDS / 2
        draining = driver_of(holder.member).features.draining
        async with trio.open_nursery() as nursery:
            if stop.how == "sigterm":
                nursery.start_soon(self.network.terminate, name)
            elif stop.how == "leave":
                nursery.start_soon(holder.member.leave)
            else:
                holder.raises = stop.how == "error"
                holder.ending.set()
            if stop.how.startswith("skip"):
                with trio.move_on_after(stop.cut_after):
                    await draining.wait_until(lambda: draining.is_over)
                draining.cut_short(outputs=stop.how == "skip all")
            await draining.wait_until(lambda: draining.is_over)
            account.ended = self.network.now
        holder.ending.set()

    async def _read_store(self, name):
        async with self.network.cluster(name, store="gossip.db") as successor:
            await successor.replicate(
                "words",
                snapshot=bytes,
                merge=lambda data: self.saved.update(data.split()),
                save=True,
            )
            await self.network.crash(name)


class _Recorder(logging.Handler):
    def emit(self, record):
        account = _ACCOUNT.get()
        text = record.getMessage()
        if account and text.startswith("replica") and any(part in text for part in REPORTS):
            account.reports.append(text)


@contextmanager
def _recording_reports():
    recorder = _Recorder(logging.WARNING)
    logging.root.addHandler(recorder)
    try:
        yield
    finally:
        logging.root.removeHandler(recorder)
