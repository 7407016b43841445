"""The access of ``random_faults/`` to a test network."""

# pyright: reportPrivateUsage=false

from __future__ import annotations

from collections import Counter
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

import trio

from trio_gossip._model.errors import JoinError
from trio_gossip.testing.kit.members import _describe_mismatch, _sees
from trio_gossip.testing.kit.programs import Phase
from trio_gossip.testing.kit.supervisor import GRACE

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Generator

    from trio_gossip._api.cluster import Cluster
    from trio_gossip.testing.kit.faults import Fault
    from trio_gossip.testing.kit.supervisor import ProgramNetwork
    from trio_gossip.testing.kit.wire import Wire
    from trio_gossip.testing.lines import Line


class FaultAccess:
    """A network, as one block of random faults sees it.

    Members and hosts go by their names, and a fault lasts for a ``with`` block.
    """

    def __init__(self, network: ProgramNetwork) -> None:
        self._network = network
        self.seed = network.seed
        self.drawn = network._drawn
        self._holds: Counter[Wire] = Counter()

    # -- looking ------------------------------------------------------------------------

    @contextmanager
    def watching(self, listener: Callable[[Line], None]) -> Generator[None]:
        """Pass on each line of the story."""
        self._network._story.listener = listener
        try:
            yield
        finally:
            self._network._story.listener = None

    def hosts(self) -> list[str]:
        """Return all hosts."""
        return self._network._links.hosts

    def members(self) -> Collection[str]:
        """Return all members that were started at some time."""
        return self._network._processes.keys()

    def programs(self) -> list[str]:
        """Return the members that run programs, once the test's call that starts them is done."""
        return [name for name in self._network._programs if name not in self._network._launching]

    def host_of(self, name: str) -> str:
        """Return a member's host."""
        return self._network._processes[name].host

    def phase(self, name: str) -> Phase:
        """Return the phase of a member's process."""
        return self._network._phase(name)

    def met_by(self, name: str) -> Collection[str]:
        """Return the members that a member has seen join."""
        return self._network._processes[name].met

    def why_unready(self, name: str) -> str | None:
        """Return why a serving member is not ready, or None if it is."""
        cluster = self._cluster(name)
        return None if cluster.is_ready else str(cluster._driver.features.readiness.cause)

    def mismatch(self, observer: str, subject: str) -> str | None:
        """Return how one serving member's view of another is out of date, or None if it is not."""
        pair = (self._cluster(observer), self._cluster(subject))
        return None if _sees(*pair) else _describe_mismatch(*pair)

    def is_cut(self, source: str, target: str) -> bool:
        """Return whether nothing from one host reaches another."""
        return self._network._links.is_cut(source, target)

    def _cluster(self, name: str) -> Cluster:
        # Not `cluster_of`, which on asyncio returns the test's proxy.
        cluster = self._network._processes[name].cluster
        assert cluster is not None
        return cluster

    # -- faults of hosts ----------------------------------------------------------------

    def partition(self, hosts: list[str], others: list[str]) -> Fault:
        """Cut all links between two groups of hosts."""
        return self._network.partition(hosts, others)

    def unplug(self, host: str) -> Fault:
        """Take a host's link away."""
        return self._network.unplug(host)

    def cut(self, source: str, target: str) -> Fault:
        """Cut one direction of a link."""
        return self._network.cut(source, target)

    def slow(self, source: str, target: str, seconds: float) -> Fault:
        """Raise a latency. The latest fault of a link wins, so it could also lower the test's."""
        low, high = self._network._links.settings((source, target)).latency
        latency = (max(seconds / 2, low), max(seconds, high))
        return self._network.slow(latency, source=source, target=target)

    def lossy(self, source: str, target: str, share: float) -> Fault:
        """Raise a loss, but never lower one that the test has set."""
        before = self._network._links.settings((source, target)).loss
        return self._network.lossy(max(share, before), source=source, target=target)

    @contextmanager
    def move_clock(self, host: str, seconds: float) -> Generator[None]:
        """Add an error to a host's clock, and take it back unless the test has set the clock."""
        network = self._network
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

    # -- faults of processes ------------------------------------------------------------

    @contextmanager
    def freeze(self, name: str, *, is_hang: bool) -> Generator[None]:
        """Pause or hang a process, even one that has not opened its member yet."""
        network = self._network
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
    def hold_traffic(self, name: str) -> Generator[None]:
        """Hold back what a member sends, until its last hold or pause ends. Nothing is recorded."""
        process = self._network._processes[name]
        wire = process.wire
        if wire is None:
            yield
            return
        self._holds[wire] += 1
        wire.pause()
        try:
            yield
        finally:
            self._holds -= Counter([wire])
            if not (self._holds[wire] or process.pauses or wire.gate.is_dead):
                wire.resume()

    def prepare_stop(self, name: str) -> ProcessStop:
        """Return the means to stop a member's present process, which they do not touch yet."""
        return ProcessStop(self._network, name)


class ProcessStop:
    """The stop of one process, and the start of its successor."""

    def __init__(self, network: ProgramNetwork, name: str) -> None:
        self._network = network
        self._name = name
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
                self._network._story.tell("warning", "", "{text}", text=str(error))

        await self._network._in_test(self._stop, terminate)

    async def restart(self) -> None:
        """Start the successor, unless the process has ended by itself or was replaced."""
        if self._has_stopped_it:
            await self._network._in_test(self._restart)

    async def _stop(self, stop: Callable[[str], Awaitable[None]]) -> None:
        if self._network._phase(self._name) is not Phase.DOWN:  # it may have exited this instant
            self._has_stopped_it = True
            await stop(self._name)

    async def _restart(self) -> None:
        network = self._network
        if network._programs.get(self._name) is not self._program:
            return  # the test has restarted the program, or has ended its block
        if self._program is not None:
            # Not `restart`, which waits for a start that another fault may hold up or end.
            network._start_successor(self._program, self._program.source)
        elif self._process.starts == self._starts and not self._process.is_over:
            # Not only the running members, because its peers may be about to start as well.
            seeds = [name for name in sorted(self._process.met) if name in network._processes]
            with suppress(JoinError):  # faults hide all of them, and it keeps trying
                await network.restart(self._name, join=seeds)
