"""The choice of the peers that get a member's changes of presence before the next round."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from trio_gossip.engine._service import MOMENT
from trio_gossip.services._hints.service import RENEW_SECONDS
from trio_gossip.services._hints.wire import OFFER, WANT, KeyKind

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
        """The flags ``OFFER`` and ``WANT`` of each room in the next hints."""
        self.renew_at = math.inf

    def touch(self, room: str, roles: int) -> bool:
        """Note a room for the next hints, and return whether the cluster is large enough."""
        if is_large := bool(self._hints.round_seconds):
            self._roles[room] = self._roles.get(room, 0) | roles
        return is_large

    def send_hints(self, now: float) -> dict[str, None]:
        """Send the hints that are due, and return the members that are in the changed rooms."""
        self._renew_wants(now)
        touched = self._roles
        self._roles = {}
        hinted: dict[str, int] = {}
        roommates: dict[str, None] = {}
        for room, roles in touched.items():
            members = self._rooms.members(room, ROOMMATES_MAX)
            if members is None:  # the changes of a large room wait for the round
                continue
            hinted[room] = roles
            if roles & OFFER:  # a room that is only watched has no change to send
                roommates.update(members)
        if hinted:
            self._hints.send(KeyKind.ROOM, hinted)
        return roommates

    def _renew_wants(self, now: float) -> None:
        """Want the watched rooms again if that is due, because their homes forget a want."""
        if not self._watched or not self._hints.round_seconds:
            self.renew_at = math.inf
            return
        is_scheduled = self.renew_at < math.inf
        if is_scheduled and now + MOMENT < self.renew_at:
            return
        self.renew_at = now + RENEW_SECONDS
        for room in list(self._watched):
            members = self._rooms.members(room, ROOMMATES_MAX)
            # A member that has an entry in the room is a roommate, and is hurried without a hint.
            if members is not None and self._name not in members:
                self.touch(room, WANT)
