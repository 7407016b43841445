"""The phases of a replica on any wire, and the call of ``replicate`` that waits for them."""

from __future__ import annotations

import math
from enum import Enum, auto
from typing import TYPE_CHECKING

import trio

from trio_gossip._model.errors import CallTimeoutError

if TYPE_CHECKING:
    from trio_gossip._runtime.host import DriverHost
    from trio_gossip._runtime.replicas.loader import BaseLoader
    from trio_gossip._runtime.replicas.program import Program


class Phase(Enum):
    """How far a replica has come."""

    STARTING = auto()
    """It loads, and the call of ``replicate`` waits. Deltas are kept for later."""
    LOADING = auto()
    """It still loads, but the call has returned, so the program uses the state."""
    LOADED = auto()
    ABANDONED = auto()
    """The call has raised or was cancelled, so the name is free again."""


class BaseReplicator:
    """The coordinator of one replica. It runs in the member's thread.

    Attributes:
        loaded_from: The member whose state has ended the loading, or None.
    """

    _loader: BaseLoader  # set by the subclass

    def __init__(self, host: DriverHost, program: Program) -> None:
        self.phase = Phase.STARTING
        self.loaded_from: str | None = None
        self._host = host
        self._program = program
        self._started = trio.Event()
        """Wakes the call of ``replicate``."""
        self._error: Exception | None = None
        """The error for the call of ``replicate``."""
        self._loading = trio.CancelScope()

    @property
    def is_loaded(self) -> bool:
        """Return whether this member is a holder. Any thread may ask."""
        return self.phase is Phase.LOADED

    async def _wait_or_abandon(self, seconds: float | None, is_required: bool) -> None:
        """Wait for as long as :meth:`.Cluster.replicate` does, and raise its errors."""
        try:
            await self._wait_loaded(math.inf if seconds is None else seconds, is_required)
        except BaseException:  # even if it has just loaded, since the program gets no `Replica`
            self.abandon()
            raise

    async def _wait_loaded(self, seconds: float, is_required: bool) -> None:
        with trio.move_on_after(seconds):
            await self._started.wait()
        await self._host.check_running()
        if self._error is not None:
            raise self._error
        if self.is_loaded:
            return
        what = f"did not load within {seconds:g} s"
        if is_required:
            raise CallTimeoutError(f"{self._program.label} {what}: {self._loader.obstacle}")
        self._program.warn(f"{what}, and goes on loading", self._loader.obstacle)
        self.phase = Phase.LOADING

    def _set_loaded(self, holder: str | None) -> None:
        if self.phase in (Phase.STARTING, Phase.LOADING):
            self.loaded_from = holder  # first, since another thread may be watching the phase
            self.phase = Phase.LOADED
            self._started.set()
            self._loading.cancel()

    def abandon(self, error: Exception | None = None) -> None:
        """Give up a replica that the program has not received. A waiting call raises ``error``."""
        self.phase = Phase.ABANDONED
        self._error = error
        self._started.set()

    def _on_error(self, what: str, error: Exception) -> None:
        """Raise an error from the call of ``replicate``, or report it if that has returned."""
        if self.phase is Phase.STARTING:
            self.abandon(error)
        else:
            self._program.report_failure(what, error)

    def end(self) -> None:
        """Wake the call of ``replicate``, because the member has stopped."""
        self._started.set()
