"""The simulator's event queue, and simulated processes with their engine, clock and inbox."""

from __future__ import annotations

import math
from collections import deque
from heapq import heappop, heappush
from typing import TYPE_CHECKING, Any, Final

import attrs

from trio_gossip._util.inbox import Inbox

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import TypeAlias

    from trio_gossip._model.addresses import Address
    from trio_gossip._model.config.settings import Config
    from trio_gossip._model.events import Event
    from trio_gossip.engine import Complete, Engine
    from trio_gossip.engine.outputs import Output
    from trio_gossip.services._state.service import State
    from trio_gossip.testing.simulation.sealing import NodeSeal

    Input: TypeAlias = Callable[..., list[Output] | None]
    """A call that gives an engine an input. It returns None if only a lower layer was involved."""
    Waiting: TypeAlias = tuple[Input, tuple[Any, ...]]

INBOX_MAX: Final = 1024
"""Maximum number of packets queued for a paused or slow process. Further packets are dropped, as
with a full socket buffer. Scenarios lower this limit.
"""

EVENTS_KEPT_MAX: Final = 100_000
"""Maximum number of events that a process keeps for tests to inspect. The oldest are dropped."""


class EventQueue:
    """A discrete-event queue. Actions run in time order, and ties run in scheduling order."""

    __slots__ = ("_heap", "_order", "now", "steps")

    def __init__(self) -> None:
        self._heap: list[tuple[float, int, Callable[..., None], tuple[Any, ...]]] = []
        self._order = 0
        self.now = 0.0
        """Virtual seconds since the simulation began."""
        self.steps = 0
        """Number of actions that have run."""

    def __len__(self) -> int:
        return len(self._heap)

    def at(self, time: float, action: Callable[..., None], *arguments: Any) -> None:
        """Run ``action(*arguments)`` at ``time``, or at the current time if that is later."""
        self._order += 1
        due = max(self.now, time)
        heappush(self._heap, (due, self._order, action, arguments))

    def after(self, delay: float, action: Callable[..., None], *arguments: Any) -> None:
        """Run ``action(*arguments)`` in ``delay`` seconds."""
        self.at(self.now + delay, action, *arguments)

    def run(self, end: float) -> None:
        """Run every action that is due by ``end``, and advance the clock to ``end``."""
        heap = self._heap
        steps = 0
        try:
            while heap and heap[0][0] <= end:
                self.now, _, action, arguments = heappop(heap)
                steps += 1
                action(*arguments)
        finally:
            self.steps += steps
        self.now = max(self.now, end)

    def run_until(self, done: Callable[[], bool], end: float) -> bool:
        """Run until ``end`` or until ``done()``, checked after every action; return ``done()``."""
        heap = self._heap
        while not done():
            if not heap or heap[0][0] > end:
                self.now = max(self.now, end)
                return done()
            self.now, _, action, arguments = heappop(heap)
            self.steps += 1
            action(*arguments)
        return True


@attrs.define(eq=False)
class Process:
    """A simulated process: one run of a member. A restart creates a new object.

    Attributes:
        name: The member's name.
        address: The listening address.
        engine: The sans-IO engine that the process runs.
        config: The member's settings.
        first_incarnation: The incarnation with which the process started.
        started_at: The virtual time of the start, in seconds.
        state: The member's versioned state.
        running: False once the process has ended.
        paused: True while the process is paused, as by SIGSTOP.
        turn_seconds: The duration of each engine turn, which is 0 unless the process is slowed.
        inbox_limit: The maximum number of packets queued while the process cannot run.
        events: The events delivered to the application, with their times.
        results: The results of completed commands, by token.
    """

    name: str
    address: Address
    engine: Engine
    config: Config
    first_incarnation: int
    started_at: float
    state: State
    packet_limit: int
    """Maximum size of the engine's packets on this link. The configuration may lower it."""
    wrote: dict[str, bytes | None] = attrs.Factory(dict[str, "bytes | None"])
    """The last value that the application wrote to each key of its state, or None if deleted."""
    running: bool = True
    ended_at: float = math.inf
    paused: bool = False
    turn_seconds: float = 0.0
    inbox_limit: int = INBOX_MAX
    clock_rate: float = 1.0
    clock_offset: float = 0.0
    clock_skewed: bool = False
    clock_shown: float = 0.0
    wake_at: float = math.inf
    """Virtual time of the wake-up scheduled for the engine's next deadline."""
    busy_until: float = 0.0
    draining: bool = False
    waiting: Inbox[Waiting] = attrs.Factory(
        lambda self: Inbox["Waiting"](self.engine.is_urgent), takes_self=True
    )
    """Queued inputs. Pings and their responses go first, and the rest stay in arrival order."""
    packets_waiting: int = 0
    timeout_waiting: bool = False
    events: deque[tuple[float, Event]] = attrs.Factory(
        lambda: deque[tuple[float, "Event"]](maxlen=EVENTS_KEPT_MAX)
    )
    results: dict[int, Complete] = attrs.Factory(dict[int, "Complete"])
    tokens: int = 0
    leave_token: int = 0
    key_tokens: dict[int, float] = attrs.Factory(dict[int, float])
    """The virtual start time of each key command, by token. Key commands query all members, so they
    take longer than other commands.
    """
    packets_sent: int = 0
    bytes_sent: int = 0
    seal: NodeSeal | None = None
    """The encryption state, or None in an unencrypted cluster."""

    def clock(self, now: float) -> float:
        """Return the reading of this process's monotonic clock at virtual time ``now``."""
        if not self.clock_skewed:
            return now
        # Never go backwards, not even through floating-point rounding.
        self.clock_shown = max(self.clock_shown, now * self.clock_rate + self.clock_offset)
        return self.clock_shown

    def virtual(self, local: float) -> float:
        """Return the virtual time at which this process's clock reads ``local``."""
        return (local - self.clock_offset) / self.clock_rate if self.clock_skewed else local

    def set_clock(self, now: float, *, rate: float | None = None, jump: float = 0.0) -> None:
        """Change the clock's rate from ``now`` on, or move it forward by ``jump`` seconds."""
        shown = self.clock(now) + jump
        self.clock_skewed = True
        if rate is not None:
            self.clock_rate = rate
        self.clock_offset = shown - now * self.clock_rate

    @property
    def can_run(self) -> bool:
        """Return False while the process is paused, slow or backlogged. Inputs queue then."""
        return not self.paused and not self.turn_seconds and not self.draining

    def seen(self, kind: type) -> list[Any]:
        """Return the process's events of class ``kind``, in order."""
        return [event for _, event in self.events if isinstance(event, kind)]

    def active_names(self) -> set[str]:
        """Return the names of the members that this process considers active."""
        return {member.name for member in self.engine.members()}
