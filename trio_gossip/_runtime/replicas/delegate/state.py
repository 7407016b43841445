"""The program's state on memberlist's wire: its snapshots, and what waits to be merged into it."""

from __future__ import annotations

from typing import TYPE_CHECKING

import attrs
import trio

from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip.services._replicas.backlog import Backlog, Merged
from trio_gossip.services._replicas.wire import digest_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._runtime.host import DriverHost
    from trio_gossip._runtime.replicas.program import Program


@attrs.define
class _Attempt:
    """One call of the program's ``snapshot``."""

    ended: trio.Event = attrs.Factory(trio.Event)
    has_worked: bool = False


class DelegateState:
    """The calls of the program's two functions.

    Args:
        on_error: Gets what has failed, and the function's error.
    """

    def __init__(
        self, host: DriverHost, program: Program, on_error: Callable[[str, Exception], None]
    ) -> None:
        self._host = host
        self._program = program
        self._on_error = on_error
        self._latest = b""
        """The latest snapshot."""
        self._merged = Merged()
        self._states = Backlog()
        self._deltas = Backlog()
        self._requested = trio.Event()
        self._arrived = trio.Event()
        self._merging = trio.Lock()
        """Makes a hand-over wait for a payload that has left its queue, but is not merged yet."""

    # -- snapshots ----------------------------------------------------------------------

    @property
    def is_empty(self) -> bool:
        return not self._latest

    def request_snapshot(self) -> None:
        self._requested.set()

    async def renew(self) -> None:
        """Take a snapshot, and raise its errors."""
        self._latest = await self._program.snapshot()
        self._merged.on_snapshot(self._latest)

    async def supply_snapshots(self) -> None:
        """Serve the requests for snapshots, with at most one call of the program in progress.

        If that call fails or hangs, the engine gets the previous snapshot, in time for the peer.
        """
        host = self._host
        attempt: _Attempt | None = None
        async with ProtectedNursery() as nursery:
            while True:
                await self._requested.wait()
                if attempt is None or attempt.ended.is_set():
                    attempt = _Attempt()
                    nursery.start_soon(self._try_to_renew, attempt)
                with trio.move_on_after(host.config.stream_timeout / 2):
                    await attempt.ended.wait()
                self._requested = trio.Event()
                host.turn(
                    host.engine.supply_state, self._latest, is_outdated=not attempt.has_worked
                )

    async def _try_to_renew(self, attempt: _Attempt) -> None:
        try:
            await self.renew()
        except Exception as error:
            self._on_error("could not make a snapshot", error)
        else:
            attempt.has_worked = True
        attempt.ended.set()

    # -- merging ------------------------------------------------------------------------

    @property
    def is_behind(self) -> bool:
        """Return whether a further state would be dropped."""
        return self._states.is_full

    def add_state(self, state: bytes) -> bool:
        """Queue a peer's state, or return False if there is no room for it."""
        self._arrived.set()
        return self._states.add(state)

    def add_delta(self, delta: bytes) -> bool:
        """Queue a delta, or return False if there is no room for it."""
        self._arrived.set()
        return self._deltas.add(delta)

    async def merge(self, state: bytes) -> None:
        """Merge a peer's state unless it can add nothing, and raise the program's errors."""
        digest = digest_of(state)
        if digest not in self._merged:
            await self._program.merge(state)
            await self.renew()
            self._merged.add(digest)

    async def merge_arrivals(self) -> None:
        """Merge what arrives, until cancelled."""
        while True:
            await self._arrived.wait()
            self._arrived = trio.Event()
            await self.merge_waiting()

    async def merge_waiting(self) -> None:
        """Merge the deltas and states that are queued now, and report those that fail."""
        async with self._merging:
            if deltas := [self._deltas.pop() for _ in range(len(self._deltas))]:
                await self._program.merge_deltas(deltas)
            for _ in range(len(self._states)):
                await trio.lowlevel.checkpoint()  # on trio, the program's runner has none
                try:
                    await self.merge(self._states.pop())
                except Exception as error:
                    self._on_error("could not merge a peer's state", error)
