"""The link between readiness and the state service, which decides whether a member is behind."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._runtime.host import Feature
from trio_gossip._runtime.readiness import Hold
from trio_gossip.codec._services import STATE_SERVICE
from trio_gossip.services._state.catch_up import Lack

if TYPE_CHECKING:
    from trio_gossip._runtime.host import DriverHost
    from trio_gossip._runtime.readiness import Readiness
    from trio_gossip.services._state.service import State

_HOLDS: Final = {
    Lack.STATE: (Hold.STATE, "this member is fetching the cluster's state"),
    Lack.OWN_STORE: (Hold.STORE, "this member has not read its store yet"),
    Lack.PEER_STORE: (Hold.STATE, "this member waits for another one to read its store"),
}


class StateHold(Feature):
    """The feature that keeps a member from being ready while it lacks the state."""

    def __init__(self, host: DriverHost, state: State, readiness: Readiness) -> None:
        self._host = host
        self._state = state
        self._readiness = readiness
        self._lack = Lack.NOTHING
        readiness.listeners.append(self._readiness_changed)

    def update(self) -> None:
        """Set or clear the hold. The driver calls this after each turn."""
        catch_up = self._state.catch_up
        if not catch_up.has_started:  # this is the first turn
            self._state.start(self._host.engine.time)
        lack = catch_up.lack
        if lack is self._lack:
            return
        self._lack = lack
        # Set the new hold first, or the member would be ready between two holds.
        if lack is not Lack.NOTHING:
            self._readiness.set(*_HOLDS[lack])
        for hold in (Hold.STORE, Hold.STATE):
            # A listener may have run a turn and changed ``_lack``, so read that each time.
            needed, _ = _HOLDS.get(self._lack, (None, ""))
            if hold is not needed:
                self._readiness.set(hold, None)

    def _readiness_changed(self) -> None:
        self._state.catch_up.on_readiness_changed(
            is_joining=Hold.JOINING in self._readiness, is_leaving=Hold.LEAVING in self._readiness
        )

    def contact_changed(self) -> None:
        """Fetch what was written while this member was isolated."""
        host = self._host
        if host.config.quorum:
            return  # only a lapse of the lease lets other members go on without this one
        if not host.engine.is_isolated:  # this is also called when contact is lost
            self.missed_writes()

    def missed_writes(self) -> None:
        """Count as behind until a peer has shown that this member has the state."""
        self.catch_up(frozenset())

    def catch_up(self, witnesses: frozenset[str]) -> None:
        """Count as behind until each of some peers, or else any one, has shown otherwise."""
        host = self._host
        engine = self._host.engine
        has_state = host.config.wire == "native"
        if has_state and not engine.is_leaving:
            command = partial(self._state.catch_up.on_writes_missed, witnesses)
            with suppress(LocalProtocolError):  # too many commands are in progress
                host.submit(engine.call_service, STATE_SERVICE, command)
