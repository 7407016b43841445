"""``cluster.presence``: the public interface of presence tracking."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from trio_gossip._util.exports import exported_from
from trio_gossip._util.json_values import dump_json

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextlib import AbstractContextManager

    from trio_gossip._model.presence import Present
    from trio_gossip._runtime.driver import Driver
    from trio_gossip._runtime.presence import PresenceChanges


class EntryBlock:
    """A context manager that holds a presence entry. Unlike a generator, it has no finalizer.

    ``enter`` adds the entry, and returns a function that removes it.
    """

    def __init__(self, enter: Callable[[], Callable[[], None]]) -> None:
        self._enter = enter
        # A stack, because the same object may be entered again before its block has ended.
        self._leaves: list[Callable[[], None]] = []

    def __enter__(self) -> None:
        self._leaves.append(self._enter())

    def __exit__(self, *_: object) -> None:
        leave = self._leaves.pop()
        leave()


@exported_from("trio_gossip")
class ClusterPresence:
    """The presence tracker, which lists who is in which room; see :attr:`Cluster.presence`.

    Every member has a replica of all rooms, so no method waits for the network. An entry is listed
    until its block ends, or its member fails or leaves.
    """

    def __init__(self, driver: Driver) -> None:
        self._local = driver.features.presence

    def enter(self, room: str, who: str, value: bytes = b"") -> AbstractContextManager[None]:
        """Return a context manager that lists ``who`` in ``room`` for the duration of its block.

        Each block is a separate entry, so a person with two connections is listed twice.

        Args:
            room: A string of 1 to 255 bytes.
            who: A string of 1 to 255 bytes, for example a user's name or id.
            value: Up to 1,024 bytes of data that are listed with the entry.

        Raises:
            LocalProtocolError: On entering the block, if an argument is too long, this member
                already holds 32,768 entries, or it has left or stopped.
        """
        return EntryBlock(partial(self._enter, room, who, value))

    def _enter(self, room: str, who: str, value: bytes) -> Callable[[], None]:
        self._local.check_member()
        entry = self._local.enter(room, who, value)
        return partial(self._local.leave, entry)

    def enter_json(self, room: str, who: str, value: object) -> AbstractContextManager[None]:
        """Call :meth:`enter` with a JSON value, which :meth:`Present.json` decodes.

        Raises:
            TypeError, ValueError: JSON cannot represent the value, or it is nested too deeply.
        """
        return self.enter(room, who, dump_json(value))

    def list(self, room: str) -> tuple[Present, ...]:
        """Return the sorted entries of a room, from all alive and suspect members."""
        return self._local.list(room)

    def changes(self, room: str) -> PresenceChanges:
        """Return an iterator that yields a room's entries, and yields them again after each
        change.
        """
        return self._local.changes(room)
