"""A store in memory, which outlives the simulated processes of its host."""

from __future__ import annotations

import weakref
from contextlib import contextmanager
from typing import TYPE_CHECKING

from trio_gossip._runtime.store.location import Location, UnusableError
from trio_gossip._runtime.store.locks import LockedError

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Callable, Generator
    from os import PathLike
    from pathlib import Path


class MemoryFile(Location):
    """A database in memory, with the format and the rules of a real store.

    Args:
        path: Its name in messages.
        is_locked: Returns whether another process has locked it.
        find: Returns the file at another path of the same host.
    """

    is_real = False

    def __init__(
        self,
        path: str | PathLike[str],
        is_locked: Callable[[], bool] = bool,
        find: Callable[[Path], MemoryFile] | None = None,
    ) -> None:
        import sqlite3  # after the store's package, which reports a missing SQLite in one line

        super().__init__(path)
        self._find = find or MemoryFile
        self._is_locked = is_locked
        self.database = sqlite3.Connection(
            ":memory:", isolation_level=None, check_same_thread=False
        )
        weakref.finalize(self, self.database.close)

    def exists(self) -> bool:
        """Return True: an empty database counts as a new store."""
        return True

    def prepare(self) -> None:
        """Create nothing."""

    @contextmanager
    def connect(self, *, is_writing: bool) -> Generator[sqlite3.Connection]:
        """Provide the only connection."""
        if self._is_locked():
            raise LockedError
        yield self.database

    @contextmanager
    def open_backup(self, target: Path) -> Generator[Location]:
        """Provide the host's file at ``target``, with which a member can start later."""
        if (copy := self._find(target)) is self:
            raise UnusableError("the target is a file of the store itself; choose another path")
        yield copy

    def fill(self, source: sqlite3.Connection) -> None:
        """Replace the contents with those of a database."""
        source.backup(self.database)
