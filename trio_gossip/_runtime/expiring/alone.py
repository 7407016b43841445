"""The warning about writes that a member vouches for after all of its peers have vanished."""

from __future__ import annotations

from typing import TYPE_CHECKING

from trio_gossip._runtime.host import Feature
from trio_gossip._util.logs import get_logger

if TYPE_CHECKING:
    from trio_gossip._model.events import MemberEvent
    from trio_gossip._runtime.history import History
    from trio_gossip._runtime.host import DriverHost

logger = get_logger("trio_gossip.driver")


class AloneWarning(Feature):
    """A warning that flushes and confirmations share. It is repeated only after a peer has come."""

    def __init__(self, host: DriverHost, history: History) -> None:
        self._host = host
        self._history = history
        self._has_warned = False

    def member_changed(self, event: MemberEvent) -> None:
        """Notice that this member has a peer again."""
        if event.member.is_active and event.member.name != self._host.config.name:
            self._has_warned = False

    def warn(self, action: str) -> None:
        """Warn at the first success without peers, if the last of them may still be running."""
        vanished = self._history.silent
        # With a quorum, the lease shows that this member is not the one that is cut off.
        may_be_cut_off = vanished is not None and not self._host.config.quorum
        if may_be_cut_off and self._host.engine.active == 1 and not self._has_warned:
            self._has_warned = True
            logger.warning(
                "%s writes that only this member has, because its peers have vanished"
                " (last: %s); if this member is only cut off, they do not see these writes",
                action,
                vanished,
            )
