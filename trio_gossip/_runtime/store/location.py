"""Where a store's database is, and how a connection to it is made.
A connection lasts for one transaction. So a file that was removed or replaced is noticed, and
``fork()`` can wait until none is open, as SQLite requires. ``locks.py`` has the locks that a
transaction holds besides SQLite's own.
"""

from __future__ import annotations

import errno
import os
import sqlite3
import stat
import sys
import tempfile
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from trio_gossip._model.errors import ConfigError
from trio_gossip._runtime.store.locks import hold_lock_file, prepare_lock_file, transactions
from trio_gossip._util.atomic_file import replacing
from trio_gossip._util.text import describe_os_error

if TYPE_CHECKING:
    from collections.abc import Generator

APPLICATION_BYTES: Final = b"TGsp"
"""The application id that marks a SQLite file as a store."""

_APPLICATION_OFFSET: Final = 68
"""Position of the application id in SQLite's header."""

BUSY_SECONDS: Final = 0.25
"""Seconds for which one attempt waits for another process to unlock the store."""


class UnusableError(Exception):
    """The path or its file is no store for this member, so it must not be written."""


class DeniedError(Exception):
    """The system does not let this process read or create the file."""


def _uri(file_uri: str) -> str:
    """Return SQLite's URI for a file. The server of a UNC path must not become its authority."""
    path = file_uri.removeprefix("file://")
    if not path.startswith("/"):  # it starts with a server
        path = f"//{path}"
    return f"file://{path}?mode=rw"


def _raise_if_denied(path: Path, error: OSError) -> None:
    """Raise DeniedError with the owner and the mode, if that is why a file was not opened."""
    # Windows reports a file that a virus scanner holds open for a moment with the same error.
    if sys.platform == "win32" or not isinstance(error, PermissionError):
        return
    path = Path(os.path.realpath(path))
    # A file that cannot even be examined is hidden by one of its directories, so name that one.
    for candidate in (path, *path.parents):
        with suppress(OSError):
            status = candidate.stat()
            culprit = "it" if candidate == path else candidate
            raise DeniedError(
                f"permission denied to the user {os.geteuid()}: {culprit}"
                f" has the owner {status.st_uid} and the mode {stat.S_IMODE(status.st_mode):04o};"
                " change them, or run the member as the owner"
            )


def file_path(path: str | os.PathLike[str], what: str = "store") -> Path:
    """Return the absolute path of a store or backup, unless something else was meant."""
    text = os.fspath(path) if hasattr(path, "__fspath__") else path
    wanted = "a path or None" if what == "store" else "a path"
    if not isinstance(text, str):
        raise TypeError(f"{what} must be {wanted}, not {type(path).__name__}")
    if not text:  # often an environment variable that is not set
        raise ConfigError(f"{what} is an empty string: pass {wanted}")
    if text == ":memory:":
        raise ConfigError(f"{what} :memory: would keep nothing; give the path of a file")
    if "://" in text or text.startswith("file:"):  # not quoted, because it may hold a password
        raise ConfigError(f"{what} is a URL; give the path of a SQLite file, such as gossip.db")
    if text.endswith(("/", os.sep)):
        raise ConfigError(f"{what} {text}: it names a directory; give the path of a file")
    return Path(os.path.expanduser(text)).absolute()  # noqa: PTH111 - pathlib raises for an unknown user


def _is_store(path: Path) -> bool:
    """Return whether a file has the application id of a store in SQLite's header."""
    with transactions.lock, path.open("rb") as file:
        file.seek(_APPLICATION_OFFSET)
        return file.read(len(APPLICATION_BYTES)) == APPLICATION_BYTES


def _check_backup_target(store: str, target: Path) -> None:
    """Raise UnusableError unless a backup may be written to ``target``. Both paths are resolved."""
    if not target.parent.is_dir():
        raise UnusableError(f"{target.parent} is not a directory; create it")
    if target.exists() and not target.is_file():
        raise UnusableError("the target is not a regular file; give the path of a file")
    is_same = target.exists() and target.samefile(store)
    if is_same or str(target) in (f"{store}-journal", f"{store}-lock"):
        raise UnusableError("the target is a file of the store itself; choose another path")
    journal = Path(f"{target}-journal")
    if journal.exists():
        raise UnusableError(f"SQLite would apply {journal} to the backup; choose another path")
    # With its arguments swapped, a backup would replace the store.
    lock_file = Path(f"{target}-lock")
    if lock_file.exists() and target.exists():
        raise UnusableError(
            f"a member has used the target as its store ({lock_file} exists); the store comes"
            " first, and if the target is only a backup, remove it"
        )
    # An empty file has nothing to lose.
    if target.exists() and target.stat().st_size and not _is_store(target):
        raise UnusableError("the target exists, and is no earlier backup; choose another path")


class Location:
    """A database file. Its methods block.

    Attributes:
        is_real: Whether access needs a thread. The test kit's subclass is in memory.
    """

    is_real = True

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self._path = file_path(path)
        self._uri = _uri(self._path.as_uri())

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
            folder = Path(os.path.realpath(self._path)).parent
            if folder.is_dir():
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

    def check_creatable(self) -> None:
        """Raise DeniedError if the directory is closed to new files, and not only full or failing.

        This tries it, because ``os.access`` gives no reason, and ignores capabilities.
        """
        if sys.platform == "win32":  # where a denial may pass, and `tempfile` retries it for long
            return
        path = Path(os.path.realpath(self._path))
        try:
            tempfile.TemporaryFile(prefix=f"{path.name}-", dir=path.parent).close()
        except OSError as error:
            _raise_if_denied(path, error)
            if error.errno == errno.EROFS:
                raise DeniedError(
                    f"{path.parent} is on a read-only file system;"
                    " mount a writable volume there, or choose another path"
                ) from None

    def prepare(self) -> None:
        """Create the file and its lock file if they are missing, for their owner only.

        Raises:
            OSError: The file or its journal cannot be created.
        """
        path = Path(os.path.realpath(self._path))
        if not self.exists():
            with transactions.lock, suppress(FileExistsError):
                os.close(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600))
        elif not os.access(path.parent, os.W_OK):
            raise PermissionError(errno.EACCES, "its directory is read-only")
        mode = stat.S_IMODE(path.stat().st_mode)
        if mode & (stat.S_IRWXG | stat.S_IRWXO):
            with suppress(OSError):  # it belongs to another user, or the file system has no modes
                path.chmod(mode & stat.S_IRWXU)
        prepare_lock_file(Path(f"{path}-lock"))

    @contextmanager
    def connect(self, *, is_writing: bool) -> Generator[sqlite3.Connection]:
        """Lock and open the existing file, for reading only if it cannot be written."""
        lock_file = f"{os.path.realpath(self._path)}-lock"
        with transactions.lock, hold_lock_file(lock_file, BUSY_SECONDS, is_writing=is_writing):
            try:
                # Not `connect`: tracing makes that return a proxy, which `backup` refuses.
                database = sqlite3.Connection(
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

    @contextmanager
    def open_backup(self, target: Path) -> Generator[Location]:
        """Provide an empty file, which is synced and replaces ``target`` if the block succeeds.

        Raises:
            UnusableError: This file is missing, or the target must not be replaced.
        """
        if not self.exists():
            raise UnusableError("the store does not exist; check its path")
        store = os.path.realpath(self._path)
        target = Path(os.path.realpath(target))
        _check_backup_target(store, target)
        with replacing(target) as (name, descriptor):
            os.close(descriptor)  # Windows would not let SQLite open the file
            yield Location(name)
            with name.open("r+b") as file:
                os.fsync(file.fileno())
        # The lock file of a removed store would stop the next backup to this path.
        with suppress(OSError):
            Path(f"{target}-lock").unlink()

    def fill(self, source: sqlite3.Connection) -> None:
        """Copy a database into this empty file, without making its writers wait for a sync."""
        with closing(sqlite3.Connection(self._uri, uri=True)) as database:
            database.executescript("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")
            source.backup(database)
