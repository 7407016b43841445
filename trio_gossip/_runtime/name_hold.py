"""The link between readiness and name conflicts.

Peers send their writes to the *holder*, the process that they know under a name. Another process
with that name misses them, and no flush reports it.

That process is not ready until its peers accept it, or the holder has been silent for
``job_patience``. If peers disagree about the holder, both may be unready until one stops.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import attrs
import trio

from trio_gossip._model.errors import ClusterStoppedError, LocalProtocolError
from trio_gossip._runtime.readiness import Hold

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.addresses import Address
    from trio_gossip._runtime.host import DriverHost
    from trio_gossip._runtime.readiness import Readiness

_PROBE_PAUSE_SECONDS: Final = 1.0
"""Seconds between two probes of the process that holds this member's name."""


class NameHold:
    """The owner of ``Hold.NAME``. ``catch_up`` fetches the writes that the member has missed.

    Attributes:
        advice: The cause and its remedy while the hold applies, or else an empty string.
    """

    def __init__(
        self, host: DriverHost, readiness: Readiness, catch_up: Callable[[], None]
    ) -> None:
        self._host = host
        self._readiness = readiness
        self._catch_up = catch_up
        self.advice = ""
        self._holder: Address | None = None
        self._watching = trio.CancelScope()

    def update(self) -> None:
        """Follow the engine's view of who has the name. The driver calls this after each turn."""
        holder = self._host.engine.name_holder
        if holder == self._holder:
            return
        self._holder = holder
        self._watching.cancel()
        if holder is None:
            self._release()
        else:
            self._watching = trio.CancelScope()
            self._host.nursery.start_soon(self._watch, holder, self._watching)
            self._hold(holder)

    def _hold(self, holder: Address) -> None:
        self.advice = f"the process at {holder} has this member's name; give each a name of its own"
        self._readiness.set(Hold.NAME, self.advice)

    def _release(self) -> None:
        self.advice = ""
        self._catch_up()  # first, or the member would be ready between two holds
        self._readiness.set(Hold.NAME, None)

    async def _watch(self, holder: Address, scope: trio.CancelScope) -> None:
        """Keep asking for acceptance, and lift the hold while the holder is silent.

        In that case, no peer may be left to accept this member.
        """
        engine = self._host.engine
        answered_at = engine.time
        with scope:
            while not self._host.stopped:
                await trio.sleep(_PROBE_PAUSE_SECONDS)
                # A probe that could not be made says nothing about the holder.
                with suppress(LocalProtocolError, ClusterStoppedError):
                    twin = attrs.evolve(engine.local, address=holder)
                    has_answered = await self._host.command(engine.look_for, twin)
                    if scope.cancel_called:
                        return
                    if has_answered:
                        answered_at = engine.time
                    # Even a holder that responds may have left, and so have given the name up.
                    self._host.turn(engine.ask_for_acceptance)
                    # A peer's report counts too, since only the link to the holder may be down.
                    heard_at = max(answered_at, engine.name_conflict_at)
                    if engine.time - heard_at <= self._host.config.job_patience:
                        self._hold(holder)
                    elif Hold.NAME in self._readiness:
                        self._release()
