"""What each kind of random fault does to the network and its processes."""

# pyright: reportPrivateUsage=false

from __future__ import annotations

import random
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

import trio

from trio_gossip._model.errors import JoinError
from trio_gossip.testing.kit.programs import Phase
from trio_gossip.testing.kit.random_faults.kinds import OF_HOSTS, STOPS
from trio_gossip.testing.kit.supervisor import GRACE

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Generator
    from contextlib import ExitStack

    from trio_gossip.testing.kit.faults import Fault
    from trio_gossip.testing.kit.random_faults.plans import Plan
    from trio_gossip.testing.kit.supervisor import ProgramNetwork


def disturb(network: ProgramNetwork, plan: Plan, victims: list[str], undo: ExitStack) -> str:
    """Start a fault that ``undo`` ends, and return its description. A stop is only described."""
    if plan.kind not in OF_HOSTS:
        # A crash ends a pause, whose own line in the report has only its planned duration.
        is_frozen = any(network._phase(name) is Phase.FROZEN for name in victims)
        if plan.kind not in STOPS:
            for name in victims:
                undo.enter_context(_freezing(network, name, is_hang=plan.kind == "hang"))
        remark = " (which ends the pause or hang)" if is_frozen else ""
        return f"{plan.kind} {', '.join(victims)}{remark}"

    rng = random.Random(plan.seed)
    hosts = list(dict.fromkeys(map(network._host, victims)))
    if plan.kind == "clock":
        error = rng.choice((-plan.size, plan.size))
        for host in hosts:
            undo.enter_context(_moving_clock(network, host, error))
        return f"move the clock of {', '.join(hosts)} by {error:+g} s"

    # If the victims are on all hosts, one of them has to be the other end of the links.
    hosts = hosts[: len(network._links.hosts) - 1]
    others = [host for host in network._links.hosts if host not in hosts]
    if plan.kind == "partition":
        undo.enter_context(network.partition(hosts, others))
        return f"partition {' '.join(hosts)} | {' '.join(others)}"

    peers = rng.choice((others, sorted(rng.sample(others, rng.randint(1, len(others))))))
    outgoing = [(host, peer) for host in hosts for peer in peers]
    incoming = [(peer, host) for host, peer in outgoing]
    directions = {"->": outgoing, "<-": incoming}
    if plan.kind != "cut":
        directions["<->"] = outgoing + incoming
    arrow = rng.choice(list(directions))
    for source, target in directions[arrow]:
        undo.enter_context(_degrade(network, plan, source, target))
    size = {"slow": f" to {plan.size:g} s", "lossy": f" at {plan.size:.0%}"}.get(plan.kind, "")
    return f"{plan.kind} {' '.join(hosts)} {arrow} {' '.join(peers)}{size}"


def _degrade(network: ProgramNetwork, plan: Plan, source: str, target: str) -> Fault:
    if plan.kind == "cut":
        return network.cut(source, target)
    # The latest fault of a link wins, and this one must not improve what the test has made worse.
    before = network._links.settings((source, target))
    if plan.kind == "lossy":
        return network.lossy(max(plan.size, before.loss), source=source, target=target)
    low, high = before.latency
    latency = (max(plan.size / 2, low), max(plan.size, high))
    return network.slow(latency, source=source, target=target)


@contextmanager
def _moving_clock(network: ProgramNetwork, host: str, seconds: float) -> Generator[None]:
    before = network._clocks.get(host, 0.0)
    network.set_clock(host, before + seconds)
    try:
        yield
    finally:
        has_test_set_it = network._clocks.get(host) != before + seconds
        if not has_test_set_it:
            network.set_clock(host, before)
            # Wake the jobs, or `run_calendar` could skip a period that this jump has made due.
            network._calendar.skip(0)


@contextmanager
def _freezing(network: ProgramNetwork, name: str, *, is_hang: bool) -> Generator[None]:
    if network._phase(name) is not Phase.LOADING:
        with network.hang(name) if is_hang else network.pause(name):
            yield
        return
    # `pause` needs a member. Without one, the tasks are all that there is to stop.
    tasks = network._tasks_of(name)
    network._record("pause", "", name)
    tasks.suspend("pause")
    try:
        yield
    finally:
        if not tasks.is_dead:
            network._record("resume", "", name)
            tasks.resume("pause")


@contextmanager
def holding_traffic(network: ProgramNetwork, name: str) -> Generator[None]:
    """Hold back what a member sends, or it would be gone before a fault can start."""
    process = network._processes[name]
    wire = process.wire
    if wire is None:
        yield
        return
    wire.pause()
    try:
        yield
    finally:
        if not (process.pauses or wire.gate.is_dead):
            wire.resume()


class Stop:
    """The stop of one process, and the start of its successor."""

    def __init__(self, network: ProgramNetwork, name: str) -> None:
        self._network = network
        self.name = name
        self._program = network._programs.get(name)
        self._process = network._processes[name]
        self._starts = self._process.starts
        self._has_stopped_it = False

    async def crash(self) -> None:
        """Kill the process."""
        await self._network._in_test(self._stop, self._network.crash)

    async def terminate(self) -> None:
        """Send SIGTERM, and kill the process if it outlasts its drain by far."""
        grace = self._process.config.drain_timeout + GRACE

        async def terminate(name: str) -> None:
            try:
                await self._network.terminate(name, grace=grace, to_receiver=True)
            except (trio.TooSlowError, TimeoutError) as error:
                # A supervisor carries on too. What the kill costs is for the test to assert.
                self._network._story.tell("warning", "", str(error))

        await self._network._in_test(self._stop, terminate)

    async def restart(self) -> None:
        """Start the successor, unless the process has ended by itself or was replaced."""
        if self._has_stopped_it:
            await self._network._in_test(self._restart)

    async def _stop(self, stop: Callable[[str], Awaitable[None]]) -> None:
        if self._network._phase(self.name) is not Phase.DOWN:  # it may have exited this instant
            self._has_stopped_it = True
            await stop(self.name)

    async def _restart(self) -> None:
        network = self._network
        if network._programs.get(self.name) is not self._program:
            return  # the test has restarted the program, or has ended its block
        if self._program is not None:
            # Not `restart`, which waits for a start that another fault may hold up or end.
            network._start_successor(self._program, self._program.source)
        elif self._process.starts == self._starts and not self._process.is_over:
            # Not only the running members, because its peers may be about to start as well.
            seeds = [name for name in sorted(self._process.met) if name in network._processes]
            with suppress(JoinError):  # faults hide all of them, and it keeps trying
                await network.restart(self.name, join=seeds)
