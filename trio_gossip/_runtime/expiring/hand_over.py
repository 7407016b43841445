"""The hand-over of expiring keys by a member that leaves."""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio

from trio_gossip._runtime.flush import MORE_COPIES_SECONDS, SILENCE_SECONDS, logger
from trio_gossip._runtime.readiness import Hold
from trio_gossip.services._expiring.channels import MemberReport

if TYPE_CHECKING:
    from trio_gossip._runtime.expiring.mesh import Mesh
    from trio_gossip._runtime.host import DriverHost
    from trio_gossip._runtime.readiness import Readiness
    from trio_gossip.services._expiring.channels import Sender


def _is_heir(sender: Sender) -> bool:
    """Return whether a peer that has confirmed the keys can be relied on to keep them."""
    if sender.is_skewed:  # a wrong clock may erase them early
        return False
    if MemberReport.FULL in sender.report:
        return False
    # A peer that is leaving too keeps them only in its store.
    return MemberReport.LEAVING not in sender.report or MemberReport.STORED in sender.report


class DrainExpiring:
    """A flush that has all peers fetch what they lack, because this may be the last copy."""

    def __init__(self, host: DriverHost, mesh: Mesh, readiness: Readiness) -> None:
        self._host = host
        self._mesh = mesh
        self._readiness = readiness
        self._flushed_writes: int | None = None
        """The number of local writes at the start of this drain's last flush, if it has had one."""
        readiness.listeners.append(self._readiness_changed)

    def _readiness_changed(self) -> None:
        if Hold.LEAVING not in self._readiness:  # a later drain has to hand everything over again
            self._flushed_writes = None

    def count(self) -> int:
        """Return the number of records that have not been handed over."""
        replica = self._mesh.replica
        if self._flushed_writes is None:
            # Even a member without records hands over. That tells its peers that they need not
            # compare with each other after its leave.
            least = 1 if self._mesh.senders else 0
            return max(len(replica.rows), least)
        return replica.writes - self._flushed_writes

    async def flush(self) -> None:
        """Hand the records over, or warn that no member keeps them."""
        replica = self._mesh.replica
        writes = replica.writes  # a write during the hand-over is left for the next flush
        if replica.rows or self._mesh.senders:
            has_heir = await self._hand_over()
            is_kept = has_heir or self._mesh.is_stored()
            # Only live keys are worth a warning, and only if no earlier flush has covered them.
            if not is_kept and replica.live_keys and self.count():
                self._warn_of_last_copy()
        self._flushed_writes = writes

    def _warn_of_last_copy(self) -> None:
        self._host.bump("expiring_last_copy")
        logger.warning(
            "no member that keeps running has confirmed the expiring keys, so they may be lost"
            " (keys: %d). To keep them, pass a file as store= (--store for an agent)",
            self._mesh.replica.live_keys,
        )

    async def _hand_over(self) -> bool:
        """Offer all records to the peers, and return whether an heir has confirmed them."""
        mesh = self._mesh
        senders = mesh.senders.values()  # a live view: peers come and go during the wait
        mark = mesh.offer()
        seen_chunks: int | None = None
        has_heir = False
        with trio.CancelScope() as patience:
            while True:
                if any(sender.acked >= mark and _is_heir(sender) for sender in senders):
                    has_heir = True
                if all(sender.acked >= mark for sender in senders):
                    break
                if has_heir:
                    # The keys are safe, so the other peers get only a little longer.
                    soon = trio.current_time() + MORE_COPIES_SECONDS
                    patience.deadline = min(patience.deadline, soon)
                elif (chunks := sum(sender.chunks for sender in senders)) != seen_chunks:
                    # A large transfer may take long, so only a silence ends the wait.
                    seen_chunks = chunks
                    patience.deadline = trio.current_time() + SILENCE_SECONDS
                await mesh.progress.park()
        return has_heir
