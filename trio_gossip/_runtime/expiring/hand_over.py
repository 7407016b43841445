"""The hand-over of expiring keys by a member that leaves."""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio

from trio_gossip._runtime.flush import MORE_COPIES_SECONDS, SILENCE_SECONDS, logger
from trio_gossip._runtime.readiness import Hold
from trio_gossip.services._expiring.channels import Report

if TYPE_CHECKING:
    from trio_gossip._runtime.expiring.mesh import Mesh
    from trio_gossip._runtime.host import Host
    from trio_gossip._runtime.readiness import Readiness
    from trio_gossip.services._expiring.channels import Sender


def _is_heir(sender: Sender) -> bool:
    """Return whether a peer that has the keys will keep them, or hand them over in turn."""
    stays = Report.STORED in sender.report or Report.LEAVING not in sender.report
    return stays and not (sender.is_skewed or Report.FULL in sender.report)


class DrainExpiring:
    """A flush that has all peers fetch what they lack, because this may be the last copy."""

    def __init__(self, host: Host, mesh: Mesh, readiness: Readiness) -> None:
        self._host = host
        self._mesh = mesh
        self._readiness = readiness
        self._flushed = -1
        """The number of local writes before this drain's last hand-over, or -1."""
        readiness.listeners.append(self._readiness_changed)

    def _readiness_changed(self) -> None:
        if Hold.LEAVING not in self._readiness:
            self._flushed = -1

    def count(self) -> int:
        """Return the number of records that have not been handed over."""
        replica = self._mesh.replica
        return len(replica.rows) if self._flushed < 0 else replica.writes - self._flushed

    async def flush(self) -> None:
        """Hand the records over, or warn that no member keeps them."""
        mesh = self._mesh
        writes = self._mesh.replica.writes
        is_kept = not mesh.replica.rows or await self._hand_over() or mesh.is_stored()
        if mesh.replica.shown and self.count() and not is_kept:
            self._host.bump("expiring_last_copy")
            logger.warning(
                "no member that keeps running has confirmed the expiring keys, so they may be lost"
                " (keys: %d). To keep them, pass a file as store= (--store for an agent)",
                len(mesh.replica.shown),
            )
        self._flushed = writes

    async def _hand_over(self) -> bool:
        mesh = self._mesh
        senders = self._mesh.senders.values()
        mark = mesh.offer()
        seen = -1
        is_kept = False
        with trio.CancelScope() as silence:
            while True:
                is_kept |= any(each.acked >= mark and _is_heir(each) for each in senders)
                if all(each.acked >= mark for each in senders):
                    break
                if is_kept:
                    soon = trio.current_time() + MORE_COPIES_SECONDS
                    silence.deadline = min(silence.deadline, soon)
                elif (chunks := sum(each.chunks for each in senders)) != seen:
                    seen = chunks
                    silence.deadline = trio.current_time() + SILENCE_SECONDS
                await mesh.progress.park()
        return is_kept
