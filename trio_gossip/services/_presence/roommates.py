"""The choice of the peers that get a member's changes of presence before the next round."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from trio_gossip.engine._service import MOMENT
from trio_gossip.services._hints.service import RENEW_SECONDS
from trio_gossip.services._hints.wire import OFFER, WANT, Kind

if TYPE_CHECKING:
    from collections.abc import Collection

    from trio_gossip.services._hints.service import Hints
    from trio_gossip.services._presence.rooms import Rooms

ROOMMATES_MAX: Final = 32
"""Maximum number of members in a room whose changes do not wait for a round."""


class Roommates:
    """The rooms that this member has entered, left or watched since its last hints.

    Args:
        watched: The rooms whose changes the application follows.

    Attributes:
        renew_at: The time at which the watched rooms have to be wanted again.
    """

    def __init__(self, name: str, rooms: Rooms, hints: Hints, watched: Collection[str]) -> None:
        self._name = name
        self._rooms = rooms
        self._hints = hints
        self._watched = watched
        self._roles: dict[str, int] = {}
        self.renew_at = math.inf

    def touch(self, room: str, roles: int) -> bool:
        """Note a room for the next hints, and return whether the cluster is large enough."""
        if is_large := bool(self._hints.round_seconds):
            self._roles[room] = self._roles.get(room, 0) | roles
        return is_large

    def send_hints(self, now: float) -> dict[str, None]:
        """Send the hints that are due, and return the members that are in the changed rooms."""
        if not (self._watched and self._hints.round_seconds):
            self.renew_at = math.inf
        elif not now + MOMENT < self.renew_at < math.inf:
            self.renew_at = now + RENEW_SECONDS
            for room in list(self._watched):
                members = self._rooms.members(room, ROOMMATES_MAX)
                if members is not None and self._name not in members:  # else the others know of us
                    self.touch(room, WANT)
        touched, self._roles = self._roles, {}
        roles: dict[str, int] = {}
        roommates: dict[str, None] = {}
        for room, role in touched.items():
            if (members := self._rooms.members(room, ROOMMATES_MAX)) is not None:
                roles[room] = role
                roommates.update(members if role & OFFER else {})
        if roles:
            self._hints.send(Kind.ROOM, roles)
        return roommates
