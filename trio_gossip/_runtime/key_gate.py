"""The refusal of reads by a member that has not had its cluster's keys.

``services/_finding/arrival.py`` has the states. Only the reads of programs and operators pass this
gate. Writes, ``changes()`` and the member's own features use the replicas directly.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip._model.errors import PeerUnreachableError
from trio_gossip._runtime.readiness import Hold
from trio_gossip.services._finding.arrival import Arrival, ArrivalStage, Obstacles

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._runtime.host import DriverHost
    from trio_gossip._runtime.readiness import Readiness

_OBSTACLES: Final = tuple(hold for hold in Hold if hold not in (Hold.HUNG, Hold.UNRESPONSIVE))
"""The holds that can explain why the keys are missing. The program's event loop cannot."""


class KeyGate:
    """The owner of a member's :class:`Arrival`.

    Args:
        readiness: Has the obstacles, and their explanations.
        opened: Called when reads become allowed.
        store_trouble: Returns why the store is not working, or None. Any thread may call it.
    """

    def __init__(
        self,
        host: DriverHost,
        readiness: Readiness,
        *,
        opened: Callable[[], None],
        store_trouble: Callable[[], str | None],
    ) -> None:
        self._host = host
        self._readiness = readiness
        self._opened = opened
        self._store_trouble = store_trouble
        self.arrival = Arrival()
        readiness.listeners.append(self._observe)

    @property
    def is_fetching_first_keys(self) -> bool:
        """Return whether the member has had no keys, and waits for them from a peer or a store."""
        return not self.arrival.is_readable and self._readiness.is_fetching

    def expect(self) -> None:
        """Count the keys as missing until they arrive. Call this before the member runs."""
        if self._host.config.wire == "native":  # the other protocols carry no such keys
            self.arrival.expect()

    def record_saved_keys(self) -> None:
        self.arrival.record_saved_keys()
        if self.arrival.stage is ArrivalStage.FETCHING:  # at first, no listener can run yet
            self._readiness.notify()

    def begin_search(self) -> None:
        self.arrival.begin_search()
        self._readiness.notify()

    def record_elder(self) -> None:
        self.arrival.record_elder()
        self._readiness.notify()

    def record_leaver(self, *, are_seeds_unresolved: bool) -> None:
        self.arrival.record_leaver(are_seeds_unresolved=are_seeds_unresolved)
        self._readiness.notify()

    def _observe(self) -> None:
        arrival = self.arrival
        readiness = self._readiness
        was_readable = arrival.is_readable
        arrival.observe(
            Obstacles(
                is_joining=readiness.first_join.is_under_way,
                is_fetching=readiness.is_fetching,
                is_shut_out=readiness.is_refused or not readiness.has_lease(),
                is_leaving=Hold.LEAVING in readiness or self._host.stopped,
            )
        )
        if arrival.is_readable and not was_readable:
            self._opened()

    @property
    def is_awaited(self) -> bool:
        """Whether the member still lacks its keys, may have a cluster, and is not leaving."""
        return self.arrival.is_awaited and Hold.LEAVING not in self._readiness

    async def wait(self) -> None:
        """Wait until the member has its cluster's keys, has found that it is alone, or leaves."""
        await self._readiness.wait_while(lambda: self.is_awaited)

    def check(self) -> None:
        """Raise PeerUnreachableError if reads are refused. Any thread may call this."""
        if self.arrival.is_readable:
            return
        # Another thread can see the member ready a moment before the listener has run.
        has_just_arrived = (
            self.arrival.stage is not ArrivalStage.STARTING and self._readiness.is_ready
        )
        if has_just_arrived:
            return
        # "shared get" recognizes the refusal by the words before the colon, so they must stay.
        text = f"this member has not had the cluster's keys yet: {self._describe_obstacle()}"
        raise PeerUnreachableError(text, may_have_begun=False)

    def _describe_obstacle(self) -> str:
        readiness = self._readiness
        if self._host.stopped:
            return "it has stopped"
        cause = readiness.cause_among(_OBSTACLES) or "it is starting"
        trouble = self._store_trouble() if Hold.STORE in readiness else None
        return cause if trouble is None else f"{cause} ({trouble})"
