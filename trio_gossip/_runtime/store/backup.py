"""Backups of a store that may be in use.

SQLite copies the pages of the file in one transaction, so a backup has every table, whichever build
wrote it. The copy is checked like a member's store before it replaces an earlier backup.
"""

from __future__ import annotations

import os
import sqlite3
import time
from typing import TYPE_CHECKING, Final

from trio_gossip._model.errors import ConfigError
from trio_gossip._runtime.store.file import StoreFile
from trio_gossip._runtime.store.location import DeniedError, Location, UnusableError, file_path
from trio_gossip._runtime.store.locks import LockedError
from trio_gossip._runtime.store.writer import describe_failure

if TYPE_CHECKING:
    from os import PathLike

BACKUP_SECONDS: Final = 10.0
"""Maximum seconds for which a backup waits for a locked store. It then fails."""


def back_up(store: Location, path: str | PathLike[str]) -> None:
    """Copy a store to ``path``, which stays as it is after any failure. This blocks.

    Raises:
        ConfigError: The file is no intact store, or ``path`` is no place for its backup.
        OSError: The store stayed locked, or a file could not be read or written.
    """
    target = file_path(path, "backup")
    failed = f"cannot back up {os.fspath(store)} to {target}"
    try:
        with store.open_backup(target) as copy:
            _copy_when_unlocked(StoreFile(store, None, {}), copy)
            file = StoreFile(copy, None, {})
            while not file.is_checked:
                file.read()
    except (UnusableError, DeniedError) as error:
        raise ConfigError(f"{failed}: {error}") from None
    except (LockedError, sqlite3.Error, OSError, ValueError) as error:
        raise OSError(f"{failed}: {describe_failure(error)}") from error


def _copy_when_unlocked(file: StoreFile, copy: Location) -> None:
    deadline = time.monotonic() + BACKUP_SECONDS
    while True:
        try:
            return file.copy_to(copy)
        except LockedError:  # the attempt itself has waited
            # In the test kit, nothing else runs during this loop, so the lock would never end.
            if time.monotonic() >= deadline or not copy.is_real:
                raise
