"""The members of one process of ``bench_scale.py``, and the phases that they go through."""

from __future__ import annotations

import gc
import logging
import re
import resource
import sys
import time
import traceback
from collections import Counter
from typing import NamedTuple

import trio

from scale.member import Worker
from scale.script import PER_HOST, SECONDS, WAVE_SECONDS, WAVES, Script
from trio_gossip import Address
from trio_gossip.testing import GossipNetwork


class Results(NamedTuple):
    """What one process has recorded: events, the costs of each phase, and logged warnings."""

    events: list[tuple]
    costs: dict[str, dict[str, float]]
    warnings: Counter[str]


class Warnings(logging.Handler):
    def __init__(self):
        super().__init__(logging.WARNING)
        self.seen = Counter()

    def emit(self, record):
        self.seen[re.sub(r"\d+", "N", record.getMessage())[:110]] += 1


class Run:
    """The members of one process. It records events and costs, which `report` merges and checks."""

    def __init__(self, size, workloads, options, part=0, barrier=None):
        self.size = size
        self.options = options
        self.barrier = barrier
        self.network = None if options.processes else GossipNetwork(options.seed)
        self.now = trio.current_time if self.network else time.monotonic
        self.script = Script(size, workloads, options)
        self.events = []
        self.costs = {}
        self.counts = Counter()
        self.workers = {i: Worker(self, i) for i in range(part, size, options.processes or 1)}

    def address(self, index):
        return Address(f"127.0.{index // PER_HOST + 1}.1", 7946 + index % PER_HOST)

    async def meet(self):
        if self.barrier:
            await trio.to_thread.run_sync(self.barrier.wait)

    async def main(self, deliver):
        async with trio.open_nursery() as self.nursery:
            for index, worker in self.workers.items():
                await self.nursery.start(worker.live, [0] if index else [])
            with trio.fail_after(300):
                for worker in self.workers.values():
                    with worker.cluster.events() as events:
                        while len(worker.cluster.members()) < self.size:
                            await anext(events)
            await trio.sleep(3)
            self.baseline = resident_megabytes()
            for phase in ["start", *self.options.phases]:
                await self.measure(phase)
            await trio.sleep(self.options.settle if "idle" not in self.options.phases else 0)
            await self.meet()
            for worker in self.workers.values() if "presence" in self.script.workloads else ():
                rooms = (worker.cluster.presence.list(f"room/{room}") for room in range(200))
                worker.log("lists", [sorted(entry.member for entry in each) for each in rooms])
            events = list(self.events)
            await self.meet()
            deliver(events, self.costs)
            time.sleep(3600)  # noqa: ASYNC251 - the parent ends this process, which is faster

    async def measure(self, phase):
        if phase == "idle":
            await trio.sleep(self.options.settle)
        await self.meet()
        if 0 in self.workers and self.size > 100:
            print(f"... {phase}, after {time.process_time():.0f} s of CPU", file=sys.stderr)
        # The collector would charge each member for the objects of all, most of all at the start.
        gc.freeze()
        if phase == "steady":
            gc.enable()
        before = self.counts.copy()
        cpu = time.process_time()
        began = self.now()
        seconds = self.options.idle if phase == "idle" else SECONDS.get(phase, self.options.seconds)
        if phase == "start" and {"jobs", "leases"}.intersection(self.script.workloads):
            seconds = 7.0  # a job that has never run may wait five seconds for its owner
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.sleep, seconds)
            if phase == "start":
                ramp = self.options.ramp
                origin = trio.current_time()
                for index, worker in self.workers.items():  # the processes take turns
                    await trio.sleep_until(origin + ramp * index / self.size)
                    worker.begin()
                await trio.sleep_until(origin + ramp)
            elif phase != "idle":
                nursery.start_soon(self.play, self.script.actions(seconds))
            for index, worker in self.workers.items():
                if phase == "crash" and index == 1:
                    nursery.start_soon(self.restart, worker, 0.5, False)
                elif phase == "rolling":
                    nursery.start_soon(
                        self.restart, worker, index * WAVES // self.size * WAVE_SECONDS, True
                    )
        gc.disable()
        sockets = [len(each.transport.open) for each in self.workers.values()]
        self.costs[phase] = {
            **(self.counts - before),
            "began": began,
            "seconds": self.now() - began,
            "cpu": time.process_time() - cpu,
            "sockets": sum(sockets),
            "megabytes": resident_megabytes() - self.baseline,
        }

    async def play(self, actions):
        began = trio.current_time()
        for at, member, action, arguments in actions:
            if member in self.workers:
                await trio.sleep_until(began + at)
                getattr(self.workers[member], action)(*arguments)

    async def restart(self, worker, delay, is_graceful):
        await trio.sleep(delay)
        await worker.stop(is_graceful=is_graceful)
        await trio.sleep(0.5)
        await self.nursery.start(worker.live, [(worker.index + self.size // 2) % self.size])
        worker.begin()


def resident_megabytes():
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / (
        1024**2 if sys.platform == "darwin" else 1024
    )


def work(results, *arguments):
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, 100_000), hard))
    logging.getLogger("trio_gossip").addHandler(warnings := Warnings())
    gc.disable()
    try:
        run = Run(*arguments)
        start = run.network.run if run.network else trio.run
        start(run.main, lambda events, costs: results.put(Results(events, costs, warnings.seen)))
    except BaseException:
        traceback.print_exc()
        results.put(None)
