"""Processes that replicate a set of words through the public API, on trio or on asyncio."""

import asyncio
import functools
from contextlib import AsyncExitStack, asynccontextmanager
from logging import WARNING

import pytest
import trio

from trio_gossip import open_member
from trio_gossip.services._replicas.wire import wire_name
from trio_gossip.testing import AsyncioNetwork, GossipNetwork

NEVER = 1e6
"""Seconds that no test reaches. As ``push_pull_interval``, they disable the periodic exchange."""

REPAIR_SECONDS = 10

on_both_loops = pytest.mark.parametrize("kit", [GossipNetwork, AsyncioNetwork])


class Process:
    """A program whose state is a set of words that only grows.

    Attributes:
        at_return: The words that it had when ``replicate`` returned.
        snapshots_merged: How many snapshots with any word it has merged.
        last_words: What it writes, without publishing, in its ``finally`` block.
        failing: Which of ``"merge"`` and ``"snapshot"`` raise.
    """

    def __init__(self, name, words=()):
        self.name = name
        self.words = set(words)
        self.cluster = None
        self.replica = None
        self.at_return = None
        self.snapshots_merged = 0
        self.last_words = set()
        self.failing = set()

    def snapshot(self):
        if "snapshot" in self.failing:
            raise ZeroDivisionError(f"{self.name} has no snapshot")
        return b" ".join([b"snapshot", *sorted(self.words)])

    def merge(self, data):
        if "merge" in self.failing:
            raise ZeroDivisionError(f"{self.name} cannot merge")
        kind, *words = data.split()
        self.words.update(words)
        if kind == b"snapshot" and words:
            self.snapshots_merged += 1

    async def replicate(self, name="words", **options):
        self.replica = await self.cluster.replicate(
            name, snapshot=self.snapshot, merge=self.merge, **options
        )
        self.at_return = set(self.words)
        return self.replica

    def write(self, word):
        self.words.add(word)
        self.replica.publish(b"delta " + word)

    def failures(self):
        """Return the sum of the counters of a replica's errors."""
        counters = self.cluster.statistics().engine.counters
        return sum(n for name, n in counters.items() if "replica" in name and "fail" in name)


class Deployment:
    """Processes on one network. Each joins through all that are running."""

    def __init__(self, network, stack):
        self.network = network
        self.settings = {"push_pull_interval": NEVER}
        self.sleep = asyncio.sleep if isinstance(network, AsyncioNetwork) else trio.sleep
        self._stack = stack

    async def open(self, name, *words, replicates=False):
        """Start a process, and return it once its member is open."""
        process = Process(name, words)
        seeds = list(self.network.running)

        async def main(name):
            async with open_member(name, join=seeds, **self.settings) as process.cluster:
                try:
                    if replicates:
                        await process.replicate(timeout=None)
                    await self.sleep(NEVER)
                finally:
                    process.words |= process.last_words

        await self._stack.enter_async_context(self.network.programs(main, name))
        await self.until(lambda: process.cluster)
        return process

    async def holders(self, *names, word=b"old"):
        """Start processes that all hold a word, and wait until their exchanges have ended."""
        first = await self.open(names[0], word, replicates=True)
        others = [await self.open(name, replicates=True) for name in names[1:]]
        await self.until_all_have(word, *others)
        await self.sleep(5)
        return first, *others

    async def bystander(self, name, *words):
        """Start a process that has not called ``replicate``, and wait until all know it."""
        process = await self.open(name, *words)
        await self.network.wait_agreed()
        await self.sleep(3)
        return process

    async def terminate(self, *processes):
        """Stop processes gracefully, all at once."""
        stops = [functools.partial(self.network.terminate, each.name) for each in processes]
        await self.together(*stops)

    async def together(self, *functions):
        if isinstance(self.network, AsyncioNetwork):
            await asyncio.gather(*(function() for function in functions))
            return
        async with trio.open_nursery() as nursery:
            for function in functions:
                nursery.start_soon(function)

    async def until(self, condition, within=REPAIR_SECONDS, describe=str):
        deadline = self.network.now + within
        while not condition():
            assert self.network.now < deadline, f"not within {within} s {describe()}"
            await self.sleep(0.1)

    async def until_all_have(self, word, *processes, within=REPAIR_SECONDS):
        def lacking():
            return [each.name for each in processes if word not in each.words]

        await self.until(lambda: not lacking(), within, lacking)


@asynccontextmanager
async def deploy(network):
    async with AsyncExitStack() as stack:
        yield Deployment(network, stack)


def play(scene, kit=GossipNetwork, seed=0):
    """Run ``scene(deployment)`` in virtual time."""
    network = kit(seed)

    async def main():
        async with deploy(network) as site:
            await scene(site)

    network.run(main)


def ranked(processes):
    """Return processes in the order in which a peer turns to them, as holders and as heirs."""
    names = [member.name for member in processes[0].cluster.owners(wire_name("words"), 100)]
    return sorted(processes, key=lambda process: names.index(process.name))


def replica_warnings(caplog):
    texts = [record.getMessage() for record in caplog.records if record.levelno >= WARNING]
    return [text for text in texts if "replica" in text and "words" in text]
