"""The injector to compare with: one fault after another, at random times.

It does not look at what the program does, and its faults never overlap.
"""

from __future__ import annotations

import math
import random
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager

import anyio

from finding.program import Faults, Network

LONGEST_GAP_SECONDS = 3
SHORTEST_SECONDS = 0.1
LONGEST_SECONDS = 45
STRENGTHS = {"slow": 1.0, "clock": 30.0, "lossy": 0.3}
"""Default limits of the kinds whose ``up_to`` is not a duration."""
RECOVERY_SECONDS = 120


@asynccontextmanager
async def faults_at_random_times(network: Network, faults: Faults) -> AsyncIterator[None]:
    """Inject faults during the block. Its end cuts the last one short, and awaits the recovery."""
    injector = _Injector(network, faults)
    async with anyio.create_task_group() as group:
        group.start_soon(injector.run)
        try:
            yield
        finally:
            injector.finished.set()


class _Injector:
    def __init__(self, network: Network, faults: Faults) -> None:
        self.finished = anyio.Event()
        self._network = network
        self._faults = faults
        self._random = random.Random(network.seed)

    async def run(self) -> None:
        while True:
            await self._wait(self._random.uniform(0, LONGEST_GAP_SECONDS))
            if self.finished.is_set():
                return

            kind = self._random.choice(self._faults.kinds)
            victim = self._random.choice(self._faults.members)
            await self._play(kind, victim)
            await self._network.wait_agreed(within=RECOVERY_SECONDS)
            with anyio.fail_after(RECOVERY_SECONDS):
                await self._network.cluster_of(victim).wait_ready()

    async def _play(self, kind: str, victim: str) -> None:
        seconds = self._draw_duration(kind)
        if kind in {"crash", "terminate"}:
            stop = self._network.crash if kind == "crash" else self._network.terminate
            await stop(victim)
            await self._wait(seconds)
            await self._network.restart(victim)
        else:
            with ExitStack() as active:
                self._begin(kind, victim, active)
                await self._wait(seconds)

    def _begin(self, kind: str, victim: str, active: ExitStack) -> None:
        """Begin a fault that ends when ``active`` is closed."""
        network = self._network
        match kind:
            case "pause":
                active.enter_context(network.pause(victim))
            case "hang":
                active.enter_context(network.hang(victim))
            case "partition":
                active.enter_context(network.isolate(victim))
            case "cut":
                other = self._random.choice([name for name in network.running if name != victim])
                source, target = self._random.sample([victim, other], 2)
                active.enter_context(network.cut(source, target))
            case "slow" | "lossy":
                degrade = network.slow if kind == "slow" else network.lossy
                strength = self._draw_strength(kind)
                active.enter_context(degrade(strength, source=victim))
                active.enter_context(degrade(strength, target=victim))
            case "clock":
                sign = self._random.choice([-1, 1])
                network.set_clock(victim, sign * self._draw_strength(kind))
                active.callback(network.set_clock, victim, 0)
            case _:
                raise ValueError(f"unknown kind of fault: {kind!r}")

    def _draw_duration(self, kind: str) -> float:
        longest = LONGEST_SECONDS
        if kind not in STRENGTHS:
            longest = self._faults.up_to.get(kind, LONGEST_SECONDS)
        # With a uniform duration, one or two long faults would fill the whole workload.
        return math.exp(self._random.uniform(math.log(SHORTEST_SECONDS), math.log(longest)))

    def _draw_strength(self, kind: str) -> float:
        return self._random.uniform(0, self._faults.up_to.get(kind, STRENGTHS[kind]))

    async def _wait(self, seconds: float) -> None:
        """Wait for ``seconds``, or until the workload has finished."""
        with anyio.move_on_after(seconds):
            await self.finished.wait()
