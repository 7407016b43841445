"""Where a store's database is, and how a connection to it is made.

A connection lasts for one transaction. So a file that was removed or replaced is noticed, and
``fork()`` can wait until none is open, as SQLite requires.
"""

from __future__ import annotations

import errno
import os
import sqlite3
import stat
import sys
import threading
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from trio_gossip._model.errors import ConfigError
from trio_gossip._util.fork import call_in_children
from trio_gossip._util.text import describe_os_error

if TYPE_CHECKING:
    from collections.abc import Generator

BUSY_SECONDS: Final = 0.25
"""Seconds for which one attempt waits for another process to unlock the store."""

FORK_SECONDS: Final = 5.0
"""Maximum seconds for which ``fork()`` waits for a transaction of the store to end. After that, the
child may find the file locked for as long as it runs.
"""


class _Transactions:
    """A lock that is held while this process has a store open, and that ``fork()`` waits for.

    Closing any descriptor of a file drops the process's locks on it, so creating a file needs the
    lock too.
    """

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self._forking: int | None = None

    def before_fork(self) -> None:
        if self.lock.acquire(timeout=FORK_SECONDS):
            self._forking = threading.get_ident()

    def after_fork(self) -> None:
        if self._forking == threading.get_ident():
            self._forking = None
            self.lock.release()

    def in_child(self) -> None:
        self.lock, self._forking = threading.Lock(), None


_transactions: Final = _Transactions()
call_in_children(_transactions.in_child)
if hasattr(os, "register_at_fork"):  # not on Windows, which has no fork
    os.register_at_fork(before=_transactions.before_fork, after_in_parent=_transactions.after_fork)


class UnusableError(Exception):
    """The path or its file is no store for this member, so it must not be written."""


class DeniedError(Exception):
    """The system does not let this process read the file."""


def _raise_if_denied(path: Path, error: OSError) -> None:
    """Raise DeniedError with the owner and the mode, if that is why a file was not opened."""
    # Windows reports a file that a virus scanner holds open for a moment with the same error.
    if sys.platform == "win32" or not isinstance(error, PermissionError):
        return
    path = Path(os.path.realpath(path))
    for each in (path, *path.parents):  # what is hidden is in a directory that denies access
        with suppress(OSError):
            status = each.stat()
            raise DeniedError(
                f"permission denied to the user {os.geteuid()}: {'it' if each == path else each}"
                f" has the owner {status.st_uid} and the mode {stat.S_IMODE(status.st_mode):04o};"
                " change them, or run the member as the owner"
            )


def _file_path(path: str | os.PathLike[str]) -> Path:
    """Return the absolute path of a store, unless the argument was meant as something else."""
    text = os.fspath(path) if hasattr(path, "__fspath__") else path
    if not isinstance(text, str):
        raise TypeError(f"store must be a path or None, not {type(path).__name__}")
    if not text:  # often an environment variable that is not set
        raise ConfigError("store is an empty string: pass a path or None")
    if text == ":memory:":
        raise ConfigError("store :memory: would keep nothing; omit it, or give the path of a file")
    if "://" in text or text.startswith("file:"):  # not quoted, because it may hold a password
        raise ConfigError("store is a URL; give the path of a SQLite file, such as gossip.db")
    if text.endswith(("/", os.sep)):
        raise ConfigError(f"store {text}: it names a directory; give the path of a file")
    return Path(os.path.expanduser(text)).absolute()  # noqa: PTH111 - pathlib raises for an unknown user


class Location:
    """A database file. Its methods block.

    Attributes:
        is_real: Whether access needs a thread. The test kit's subclass is in memory.
    """

    is_real = True

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self._path = _file_path(path)
        self._uri = f"{self._path.as_uri()}?mode=rw"

    def __fspath__(self) -> str:
        return str(self._path)

    def exists(self) -> bool:
        """Return whether the file exists.

        Raises:
            UnusableError: It cannot be a database.
            DeniedError: This process may not enter its directory.
        """
        try:
            status = self._path.stat()
        except (FileNotFoundError, NotADirectoryError):
            if (folder := Path(os.path.realpath(self._path)).parent).is_dir():
                return False
            raise UnusableError(f"{folder} is not a directory; create it") from None
        except OSError as error:
            _raise_if_denied(self._path, error)
            if error.errno not in (errno.ELOOP, errno.ENAMETOOLONG):
                raise
            raise UnusableError(f"the path is invalid ({describe_os_error(error)})") from None
        except ValueError as error:
            raise UnusableError(f"the path is invalid ({error})") from None
        if not stat.S_ISREG(status.st_mode):
            raise UnusableError("it is not a regular file; give the path of a file")
        if status.st_size == 1:  # SQLite takes such a file for an empty one
            raise UnusableError("it is not a store; choose another path")
        return True

    def prepare(self) -> None:
        """Create the file if it is missing, and let only its owner use it.

        Raises:
            OSError: The file or its journal cannot be created.
        """
        path = Path(os.path.realpath(self._path))
        if not self.exists():
            with _transactions.lock, suppress(FileExistsError):
                os.close(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600))
        elif not os.access(path.parent, os.W_OK):
            raise PermissionError(errno.EACCES, "its directory is read-only")
        if (mode := stat.S_IMODE(path.stat().st_mode)) & 0o077:
            with suppress(OSError):  # it belongs to another user, or the file system has no modes
                path.chmod(mode & 0o700)

    @contextmanager
    def connect(self) -> Generator[sqlite3.Connection]:
        """Open the existing file, for reading only if it cannot be written."""
        with _transactions.lock:
            try:
                database = sqlite3.connect(
                    self._uri, timeout=BUSY_SECONDS, isolation_level=None, uri=True
                )
            except sqlite3.OperationalError:  # it does not tell the system's reason
                try:
                    os.close(os.open(self._path, os.O_RDONLY))
                except OSError as error:
                    _raise_if_denied(self._path, error)
                raise
            with closing(database):
                yield database
