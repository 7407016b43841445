"""Where a store's database is, and how a connection to it is made.

A connection lasts for one transaction. So a file that was removed or replaced is noticed, and
``fork()`` can wait until none is open, as SQLite requires.

SQLite's POSIX locks end when the process closes any descriptor of the file, as code that archives
the directory does. Another process would then undo the running transaction, and damage the file.
So a transaction also holds ``flock`` on an empty lock file, which no other descriptor affects. The
database itself cannot take that lock: on macOS and NFS it would conflict with SQLite's own. Where
the lock file cannot be used, and for programs that do not know it, SQLite's locks still apply.
"""

from __future__ import annotations

import errno
import os
import sqlite3
import stat
import sys
import threading
import time
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from trio_gossip._model.errors import ConfigError
from trio_gossip._process.fork import call_in_children, register_fork_hooks
from trio_gossip._util.atomic_file import create_private, replacing
from trio_gossip._util.text import describe_os_error

if sys.platform != "win32":
    import fcntl

if TYPE_CHECKING:
    from collections.abc import Generator

APPLICATION_BYTES: Final = b"TGsp"

BUSY_SECONDS: Final = 0.25
"""Seconds for which one attempt waits for another process to unlock the store."""

FORK_SECONDS: Final = 5.0
"""Maximum seconds for which ``fork()`` waits for a transaction of the store to end. After that, the
child may find the file locked for as long as it runs.
"""

_POLL_SECONDS: Final = 0.005
"""Seconds between two tries to take the lock file, since ``flock`` has no timeout."""


class _Transactions:
    """A lock that is held while this process has a store open, and that ``fork()`` waits for.

    Closing any descriptor of a file drops the process's locks on it, so creating a file needs the
    lock too.

    Attributes:
        descriptor: The open lock file. A child's copy would stay locked if this process died.
    """

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.descriptor: int | None = None
        self._forking: int | None = None

    def before_fork(self) -> None:
        if self.lock.acquire(timeout=FORK_SECONDS):
            self._forking = threading.get_ident()

    def after_fork(self) -> None:
        if self._forking == threading.get_ident():
            self._forking = None
            self.lock.release()

    def in_child(self) -> None:
        if self.descriptor is not None:
            os.close(self.descriptor)
        self.lock = threading.Lock()
        self.descriptor = None
        self._forking = None


_transactions: Final = _Transactions()
call_in_children(_transactions.in_child)
register_fork_hooks(before=_transactions.before_fork, after_in_parent=_transactions.after_fork)


class UnusableError(Exception):
    """The path or its file is no store for this member, so it must not be written."""


class DeniedError(Exception):
    """The system does not let this process read the file."""


class LockedError(Exception):
    """Another process has locked the file."""

    def __init__(self, text: str = "another process has locked it") -> None:
        super().__init__(text)


@contextmanager
def _locked(path: str, *, is_writing: bool) -> Generator[None]:
    """Hold a lock file if it can be used, or raise LockedError. Readers share it."""
    if sys.platform == "win32":  # where a lock belongs to its handle, so SQLite's is enough
        yield
        return
    # NFS gives an exclusive lock only to a descriptor for writing.
    access, kind = (os.O_RDWR, fcntl.LOCK_EX) if is_writing else (os.O_RDONLY, fcntl.LOCK_SH)
    deadline = time.monotonic() + BUSY_SECONDS
    try:
        with suppress(OSError):  # no writer has created it yet, or the file system has no flock
            _transactions.descriptor = os.open(path, access | os.O_NOFOLLOW | os.O_NONBLOCK)
            while True:
                with suppress(BlockingIOError):
                    fcntl.flock(_transactions.descriptor, kind | fcntl.LOCK_NB)
                    break
                if time.monotonic() >= deadline:
                    raise LockedError
                time.sleep(_POLL_SECONDS)
        yield
    finally:
        descriptor, _transactions.descriptor = _transactions.descriptor, None
        if descriptor is not None:
            with suppress(OSError):  # a child that C code has forked may have a copy
                fcntl.flock(descriptor, fcntl.LOCK_UN)
            os.close(descriptor)


def _prepare_lock_file(path: Path) -> None:
    """Create a lock file, or replace one that a run as another user has left."""
    if sys.platform != "win32":
        with suppress(OSError):  # usually it exists already
            if path.exists() and not os.access(path, os.R_OK | os.W_OK):
                path.unlink()
            os.close(create_private(path))


def _uri(file_uri: str) -> str:
    """Return SQLite's URI for a file. The server of a UNC path must not become its authority."""
    rest = file_uri.removeprefix("file://")
    return f"file://{'' if rest.startswith('/') else '//'}{rest}?mode=rw"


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
    with _transactions.lock, path.open("rb") as file:
        return file.read(72)[68:] == APPLICATION_BYTES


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

    def check_creatable(self) -> None:
        """Raise UnusableError or DeniedError if the file is missing, and cannot be created."""
        folder = Path(os.path.realpath(self._path)).parent
        if sys.platform != "win32" and not (self.exists() or os.access(folder, os.W_OK)):
            if os.statvfs(folder).f_flag & os.ST_RDONLY:
                raise UnusableError(f"{folder} is on a read-only file system; choose another path")
            _raise_if_denied(self._path, PermissionError())

    def prepare(self) -> None:
        """Create the file and its lock file if they are missing, for their owner only.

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
        _prepare_lock_file(Path(f"{path}-lock"))

    @contextmanager
    def connect(self, *, is_writing: bool) -> Generator[sqlite3.Connection]:
        """Lock and open the existing file, for reading only if it cannot be written."""
        lock_file = f"{os.path.realpath(self._path)}-lock"
        with _transactions.lock, _locked(lock_file, is_writing=is_writing):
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
        own, target = os.path.realpath(self._path), Path(os.path.realpath(target))
        if not target.parent.is_dir():
            raise UnusableError(f"{target.parent} is not a directory; create it")
        if target.exists() and not target.is_file():
            raise UnusableError("the target is not a regular file; give the path of a file")
        is_same = target.exists() and target.samefile(own)
        if is_same or str(target) in (f"{own}-journal", f"{own}-lock"):
            raise UnusableError("the target is a file of the store itself; choose another path")
        if Path(journal := f"{target}-journal").exists():
            raise UnusableError(f"SQLite would apply {journal} to the backup; choose another path")
        if (lock_file := Path(f"{target}-lock")).exists() and target.exists():
            raise UnusableError(
                f"a member has used the target as its store ({lock_file} exists); the store comes"
                " first, and if the target is only a backup, remove it"
            )
        if target.exists() and target.stat().st_size and not _is_store(target):
            raise UnusableError("the target exists, and is no earlier backup; choose another path")
        with replacing(target) as (name, descriptor):
            os.close(descriptor)  # Windows would not let SQLite open the file
            yield Location(name)
            with name.open("r+b") as file:
                os.fsync(file.fileno())
        with suppress(OSError):  # that of a removed store would stop the next backup
            lock_file.unlink()

    def fill(self, source: sqlite3.Connection) -> None:
        """Copy a database into this empty file, without making its writers wait for a sync."""
        with closing(sqlite3.Connection(self._uri, uri=True)) as database:
            database.executescript("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")
            source.backup(database)
