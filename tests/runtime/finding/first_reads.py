"""Random histories of first reads, in the scenes of ``starts.py``.

=========  ===========================================================================
``wrong``  A first read has the cluster's keys, outside the cases that the manual lists.
``stuck``  Each process of a healthy cluster can read soon after the last fault.
=========  ===========================================================================

``python -m tests.runtime.finding.first_reads FIRST COUNT`` prints the broken promises of many
seeds, and counts the reads.
"""

import logging
import math
import random
import sys
from collections import Counter, defaultdict
from contextlib import suppress
from unittest.mock import AsyncMock, patch

import attrs
import trio

from tests.cli.agent.test_without_dns import Agent, agent, worker
from tests.runtime.finding.site import until
from tests.runtime.finding.starts import (
    DEAD,
    HOLDER,
    HOSTS,
    LAN,
    LATE,
    MUTE,
    NAME,
    OF_DNS,
    OLD,
    SILENT,
    Kind,
    Loss,
    Trouble,
    draw_scene,
)
from trio_gossip import PeerUnreachableError
from trio_gossip.testing import GossipNetwork

VALUE = b"yes"
FILLERS = 30
"""Number of keys before a late fault, or of an early writer, so that not all come with a join."""
PAUSE_SECONDS = 3.0
"""Length of the pause of a starting process."""
READ_SECONDS = 60.0
"""Maximum time from the scene's last event to a healthy process's first read."""


@attrs.frozen
class Read:
    """A first read that did not raise, and the case that allows it to be wrong, if any."""

    at: float
    is_wrong: bool
    loss: Loss | None


class History:
    """Plays one scene.

    Attributes:
        reads: The first read of each process that has had one.
    """

    def __init__(self, network, scene):
        self.network = network
        self.scene = scene
        self.reads = {}
        self._zero = 0.0
        self._fault_began = math.inf
        self._witnesses = []
        self._scopes = defaultdict(trio.CancelScope)

    @property
    def now(self):
        return trio.current_time() - self._zero

    def program(self, kind, seeds, *, writes_early=False):
        options = {"join": list(seeds), "cluster": "shop"}
        if self.scene.has_store:
            options["store"] = "shop.db"
        if self.scene.quorum:
            options["quorum"] = list(self.scene.quorum)
        if kind is Kind.AGENT:
            return agent(**options)
        if writes_early:
            options["start_timeout"] = 0
        return worker(**options)

    async def play(self):
        network = self.network
        for host in HOSTS:
            network.add_host(host)
        network.isolate(SILENT)
        network.slow(self.scene.latency)
        network.set_name(NAME, *self.scene.named_hosts)
        network.unresolvable(DEAD)
        network.unresolvable(MUTE, temporary=True)

        async with trio.open_nursery() as nursery:
            if self.scene.has_holder:
                await nursery.start(self._hold_keys)
            self._zero = trio.current_time()
            async with trio.open_nursery() as events:
                await events.start(self._cause_trouble)
                for start in self.scene.starts:
                    nursery.start_soon(self._run, start)
                    events.start_soon(self._disturb, start)
            await until(lambda: not self._unread(), READ_SECONDS)
            for start in self.scene.starts:
                await self._crash(start)
            nursery.cancel_scope.cancel()

    def broken_promises(self):
        wrong = [
            f"wrong: {start.name} has missed a key at {read.at:.2f}"
            for start, read in self.reads.items()
            if read.is_wrong and read.loss is None
        ]
        return wrong + [f"stuck: {start.name} cannot read" for start in self._unread()]

    def _unread(self):
        healthy = filter(self.scene.is_healthy, self.scene.starts)
        return [start for start in healthy if start not in self.reads]

    async def _hold_keys(self, task_status):
        seeds = [LAN] if any(LAN in start.seeds for start in self.scene.starts) else []
        program = self.program(Kind.WORKER, seeds)
        async with self.network.programs(program, HOLDER, host=OLD) as (holder,):
            await holder.wait_ready()
            for number in range(FILLERS if self.scene.trouble in LATE else 0):
                holder.shared.set(f"filler/{number}", bytes(200))
            holder.shared.set("flag", VALUE)
            holder.expiring("revoked", ttl=3600).set("token", VALUE)
            await trio.sleep(3)  # until the writes are saved, and no longer news
            task_status.started()
            await trio.sleep_forever()

    async def _run(self, start):
        await trio.sleep(start.at)
        program = self.program(start.kind, start.seeds, writes_early=start.writes_early)
        with self._scopes[start]:
            async with self.network.programs(program, start.name, host=start.host) as (member,):
                has_read = trio.Event()
                self.network.start_soon(start.name, self._read, start, member, has_read)
                await has_read.wait()
                if start.kind is not Kind.SCRIPT:
                    await trio.sleep_forever()
                await self.network.terminate(start.name, grace=READ_SECONDS)

    async def _read(self, start, member, has_read):
        """Read each kind of key until that no longer raises. Either may be the first to miss."""
        for number in range(FILLERS if start.writes_early else 0):
            member.shared.set(f"{start.name}/{number}", bytes(100))
        unread = {"flag": member.shared, "token": member.expiring("revoked", ttl=3600)}
        values = []
        while True:
            for key, keys in list(unread.items()):
                with suppress(PeerUnreachableError):
                    values.append(keys.get(key))
                    del unread[key]
            is_wrong = self.scene.has_holder and any(value != VALUE for value in values)
            if is_wrong or not unread:
                break
            await trio.sleep(0.1)
        loss = self.scene.find_loss(start, self._fault_began, self._witnesses)
        self.reads[start] = Read(self.now, is_wrong, loss)
        has_read.set()

    async def _disturb(self, start):
        """Wait until a process has started, and has had its crash or its pause."""
        mishap_at = min(start.crash_at, start.pause_at)
        await trio.sleep(start.at if mishap_at == math.inf else mishap_at)
        if mishap_at == math.inf or start.name not in self.network.running:
            return
        if mishap_at == start.crash_at:
            await self._crash(start)
        else:
            with self.network.pause(start.name):
                await trio.sleep(PAUSE_SECONDS)

    async def _crash(self, start):
        if start.name in self.network.running:
            await self.network.crash(start.name)
        self._scopes[start].cancel()  # or its block would wait for a member that never opens

    def _has_met_holder(self, start):
        if start.name not in self.network.running:
            return False
        return any(peer.name == HOLDER for peer in self.network.cluster_of(start.name).members())

    async def _cause_trouble(self, task_status):
        trouble = self.scene.trouble
        if trouble in LATE:
            task_status.started()
            while not self._witnesses:
                if self.now > self.scene.starts[-1].at + 2:  # no seed leads to the holder
                    return
                await trio.sleep(0.02)
                self._witnesses = list(filter(self._has_met_holder, self.scene.starts))

        self._fault_began = self.now
        if trouble is Trouble.LATE_CRASH:
            await self.network.crash(HOLDER)
        elif trouble is not Trouble.NONE:
            self._begin_fault(trouble).end_after(self.scene.seconds)
        if trouble not in LATE:
            task_status.started()
        await trio.sleep(self.scene.seconds)

    def _begin_fault(self, trouble):
        if trouble in OF_DNS:
            return self.network.unresolvable(NAME, temporary=trouble is Trouble.DNS_DOWN)
        if trouble in (Trouble.PAUSE, Trouble.LATE_PAUSE):
            return self.network.pause(HOLDER)
        return self.network.isolate(OLD)


def play(seed, scene=None):
    """Play a scene, by default the one that the seed draws, and return the history."""
    history = History(GossipNetwork(seed), scene or draw_scene(random.Random(seed)))
    # An agent prints in a real thread, whose timing the seed would not decide.
    with patch.object(Agent, "_print", AsyncMock()):
        history.network.run(history.play)
    return history


def main(first, count):
    logging.disable()
    totals = Counter()
    for seed in range(first, first + count):
        history = play(seed)
        broken = history.broken_promises()
        totals["seeds that break a promise" if broken else "seeds that keep both"] += 1
        for read in history.reads.values() if history.scene.has_holder else ():
            case = "no exemption" if read.loss is None else read.loss.value
            totals[f"{'wrong' if read.is_wrong else 'right'} reads; {case}"] += 1
        if broken:
            print(f"seed {seed}: {broken}\n{history.scene}", flush=True)
    for text, number in sorted(totals.items()):
        print(f"{number:6} {text}")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
