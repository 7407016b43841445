"""What a block of random faults needs of its network."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable, Collection
    from contextlib import AbstractContextManager

    from trio_gossip.testing.kit.drawn_faults import DrawnFaults
    from trio_gossip.testing.kit.programs import Phase
    from trio_gossip.testing.kit.steps import Stack
    from trio_gossip.testing.lines import Line


class Stop(Protocol):
    """The stop of one process, and the start of its successor."""

    async def crash(self) -> None:
        """Kill the process."""

    async def terminate(self) -> None:
        """Send SIGTERM, and kill the process if it outlasts its drain by far."""

    async def restart(self) -> None:
        """Start the successor, unless the process has ended by itself or was replaced."""


class Network(Protocol):
    """A test network. Members and hosts go by their names, and a fault lasts for a ``with`` block.

    Attributes:
        seed: The seed of the run.
        drawn: The record of the random faults of all its blocks.
    """

    seed: int
    drawn: DrawnFaults

    # -- looking ------------------------------------------------------------------------

    def watching(self, listener: Callable[[Line], None]) -> AbstractContextManager[object]:
        """Pass on each line of the story."""
        ...

    def watching_steps(
        self, listener: Callable[[str, Stack], None]
    ) -> AbstractContextManager[object]:
        """Pass on a member's name and a stack, whenever a task of its program begins to wait."""
        ...

    def hosts(self) -> list[str]:
        """Return all hosts."""
        ...

    def members(self) -> Collection[str]:
        """Return all members that were started at some time."""
        ...

    def programs(self) -> list[str]:
        """Return the members that run programs, once the test's call that starts them is done."""
        ...

    def host_of(self, name: str) -> str:
        """Return a member's host."""
        ...

    def phase(self, name: str) -> Phase:
        """Return the phase of a member's process."""
        ...

    def met_by(self, name: str) -> Collection[str]:
        """Return the members that a member has seen join."""
        ...

    def why_unready(self, name: str) -> str | None:
        """Return why a serving member is not ready, or None if it is."""
        ...

    def mismatch(self, observer: str, subject: str) -> str | None:
        """Return how one serving member's view of another is out of date, or None if it is not."""
        ...

    def is_cut(self, source: str, target: str) -> bool:
        """Return whether nothing from one host reaches another."""
        ...

    # -- faults of hosts ----------------------------------------------------------------

    def partition(self, hosts: list[str], others: list[str]) -> AbstractContextManager[object]:
        """Cut all links between two groups of hosts."""
        ...

    def unplug(self, host: str) -> AbstractContextManager[object]:
        """Take a host's link away."""
        ...

    def cut(self, source: str, target: str) -> AbstractContextManager[object]:
        """Cut one direction of a link."""
        ...

    def slow(self, source: str, target: str, seconds: float) -> AbstractContextManager[object]:
        """Raise one direction's latency to between half of ``seconds`` and all of them."""
        ...

    def lossy(self, source: str, target: str, share: float) -> AbstractContextManager[object]:
        """Raise the share of packets that one direction loses."""
        ...

    def move_clock(self, host: str, seconds: float) -> AbstractContextManager[object]:
        """Add an error to a host's clock."""
        ...

    # -- faults of processes ------------------------------------------------------------

    def freeze(self, name: str, *, is_hang: bool) -> AbstractContextManager[object]:
        """Pause or hang a process, even one that has not opened its member yet."""
        ...

    def hold_traffic(self, name: str) -> AbstractContextManager[object]:
        """Hold back what a member sends, until its last hold or pause ends. Nothing is recorded."""
        ...

    def prepare_stop(self, name: str) -> Stop:
        """Return the means to stop a member's present process, which they do not touch yet."""
        ...
