"""A store in memory, which outlives the simulated processes of its host."""

from __future__ import annotations

import sqlite3
import weakref
from contextlib import contextmanager
from typing import TYPE_CHECKING

from trio_gossip._runtime.store.file import LockedError
from trio_gossip._runtime.store.location import Location

if TYPE_CHECKING:
    from collections.abc import Callable, Generator
    from os import PathLike


class MemoryFile(Location):
    """A database in memory, with the format and the rules of a real store."""

    is_real = False

    def __init__(self, path: str | PathLike[str], is_locked: Callable[[], bool] = bool) -> None:
        super().__init__(path)
        self._is_locked = is_locked
        self.database = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)
        weakref.finalize(self, self.database.close)

    def exists(self) -> bool:
        """Return True: an empty database counts as a new store."""
        return True

    def prepare(self) -> None:
        """Create nothing."""

    @contextmanager
    def connect(self) -> Generator[sqlite3.Connection]:
        """Provide the only connection."""
        if self._is_locked():
            raise LockedError("another process has locked it")
        yield self.database
