"""Job handover: delivers a job's last writes to its next runner before the job moves."""

from __future__ import annotations

from itertools import repeat
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

import trio

from trio_gossip._runtime.state.drain import hand_writes_to
from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip.services._state.records import Scope

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._runtime.host import DriverHost
    from trio_gossip.services._state.service import State

FLUSH_SECONDS: Final = 2.0
"""Seconds for which a handover waits for the next runner to confirm the last writes. Then the job
moves anyway, and ``job_flush_timeout`` is counted."""

RECENT_SECONDS: Final = 60.0
"""Seconds after the last state change within which a handover flushes the state. Gossip and
anti-entropy have spread older changes.
"""

SUCCESSORS: Final = 2
"""Number of successors that get the writes. The second covers the case that the first is leaving
too.
"""

FLUSHES_MAX: Final = 3
"""Maximum number of members to which state is flushed concurrently. Further flushes wait."""

_RETRY_SECONDS: Final = 0.02


class HandoverWrites:
    """A flusher of state to other members. Jobs that move at the same time share one exchange."""

    def __init__(self, driver: DriverHost, state: State) -> None:
        self._state = state
        self._driver = driver
        self._limiter = trio.CapacityLimiter(FLUSHES_MAX)
        self._exchanges = 0
        """The number of exchanges that have been started, with any member."""
        self._flushes = WeakValueDictionary[str, _Flush]()  # kept by the tasks that wait

    def is_needed(self) -> bool:
        """Return whether state has changed recently, on this member or on the previous runner."""
        state = self._state
        now = self._driver.engine.time
        return any(
            state.replica(scope).terms and now - plane.changed_at < RECENT_SECONDS
            for scope, plane in zip(Scope, state.planes, strict=True)
        )

    async def flush(self, successors: Callable[[], list[str]]) -> bool:
        """Send the current state to a job's successors; return False if the first lacks it."""
        after = self._exchanges
        flushed = set[str]()
        with trio.move_on_after(FLUSH_SECONDS):
            # The line of succession may change while we wait.
            while names := [name for name in successors() if name not in flushed]:
                async with ProtectedNursery() as nursery:
                    for name in names:
                        nursery.start_soon(self._flush_to, name, after, flushed)
        return flushed.issuperset(successors()[:1])

    async def _flush_to(self, name: str, after: int, flushed: set[str]) -> None:
        """Wait for a successful exchange with a member that started after exchange ``after``."""
        flush = self._flushes.setdefault(name, _Flush())
        async with flush.lock:
            if flush.confirmed <= after:  # otherwise another job's exchange has carried our writes
                self._exchanges += 1
                number = self._exchanges
                pauses = repeat(_RETRY_SECONDS)
                if await hand_writes_to(self._driver, name, pauses, self._limiter):
                    flush.confirmed = number
        flushed.add(name)


class _Flush:
    """The flushes to one member, and the number of the last exchange that it confirmed."""

    def __init__(self) -> None:
        self.lock = trio.Lock()
        self.confirmed = 0
