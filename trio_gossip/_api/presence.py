"""``cluster.presence``."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from trio_gossip._runtime.presence import LocalPresence
from trio_gossip._util.exports import exported_from
from trio_gossip._util.json_values import dump_json

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextlib import AbstractContextManager

    from trio_gossip._model.presence import Present
    from trio_gossip._runtime.driver import Driver
    from trio_gossip._runtime.presence import PresenceChanges


class EntryBlock:
    """Holds an entry during a ``with`` block. Unlike a generator, it has no finalizer.

    Args:
        enter: adds the entry, and returns a function that removes it.
    """

    def __init__(self, enter: Callable[[], Callable[[], None]]) -> None:
        self._enter = enter
        self._leaves: list[Callable[[], None]] = []

    def __enter__(self) -> None:
        self._leaves.append(self._enter())

    def __exit__(self, *_: object) -> None:
        self._leaves.pop()()


@exported_from("trio_gossip")
class ClusterPresence:
    """Who is in which room: :attr:`Cluster.presence`.

    Every member has a copy of all rooms, so no method waits for the network. An entry is listed
    until its block ends, or its member fails or leaves.
    """

    def __init__(self, driver: Driver) -> None:
        self._local = LocalPresence(driver)

    def enter(self, room: str, who: str, value: bytes = b"") -> AbstractContextManager[None]:
        """Return a context manager that lists somebody in a room during its block.

        Each block is an entry of its own, so a person with two connections is listed twice.

        Args:
            room: 1 to 255 bytes of text.
            who: likewise; for example a user's name or id.
            value: at most 1,024 bytes, which are listed with the entry.

        Raises:
            LocalProtocolError: at the start of the block, if an argument is too long, this member
                holds 32,768 entries, or it has left or stopped.
        """
        return EntryBlock(partial(self._enter, room, who, value))

    def _enter(self, room: str, who: str, value: bytes) -> Callable[[], None]:
        self._local.check_member()
        return partial(self._local.leave, self._local.enter(room, who, value))

    def enter_json(self, room: str, who: str, value: object) -> AbstractContextManager[None]:
        """Enter with a JSON value, for :meth:`Present.json`; otherwise as :meth:`enter`.

        Raises:
            TypeError, ValueError: JSON cannot represent the value, or it is nested too deeply.
        """
        return self.enter(room, who, dump_json(value))

    def list(self, room: str) -> tuple[Present, ...]:
        """Return the entries of a room at all alive and suspect members, sorted."""
        return self._local.list(room)

    def changes(self, room: str) -> PresenceChanges:
        """Iterate over the lists of a room: first the current one, then each new one."""
        return self._local.changes(room)
