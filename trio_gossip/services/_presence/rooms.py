"""An index of all members' presence entries by room."""

from __future__ import annotations

from bisect import bisect_left, insort
from typing import TYPE_CHECKING

from trio_gossip._model.presence import Present

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from trio_gossip.services._presence.wire import EntryRow


class Rooms:
    """The entries of each room, kept sorted.

    Listing a room is therefore a single copy, which any thread may make.

    Args:
        changed: Called with a room's name after each change to the room.
    """

    def __init__(self, changed: Callable[[str], None]) -> None:
        self._rooms: dict[str, list[Present]] = {}
        self._changed = changed

    def list(self, room: str) -> tuple[Present, ...]:
        return tuple(self._rooms.get(room, ()))

    def members(self, room: str, most: int) -> dict[str, None] | None:
        """Return the members with an entry in a room, or None if there are more than ``most``."""
        found: dict[str, None] = {}
        for entry in self._rooms.get(room, ()):
            found[entry.member] = None
            if len(found) > most:
                return None
        return found

    def add(self, member: str, row: EntryRow) -> None:
        insort(self._rooms.setdefault(row.room, []), Present(row.who, member, row.value))
        self._changed(row.room)

    def remove(self, member: str, row: EntryRow) -> None:
        entries = self._rooms[row.room]
        del entries[bisect_left(entries, Present(row.who, member, row.value))]
        if not entries:
            del self._rooms[row.room]
        self._changed(row.room)

    def remove_member(self, member: str, rows: Iterable[EntryRow]) -> None:
        """Remove all entries of a member, with one pass over each of their rooms."""
        for room in dict.fromkeys(row.room for row in rows):
            if rest := [entry for entry in self._rooms[room] if entry.member != member]:
                self._rooms[room] = rest
            else:
                del self._rooms[room]
            self._changed(room)
