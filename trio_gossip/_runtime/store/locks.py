"""The locks that a transaction of the store holds, besides those of SQLite.

SQLite's POSIX locks end when the process closes any descriptor of the file, as code that archives
the directory does. Another process would then undo the running transaction, and damage the file.
So a transaction also holds ``flock`` on an empty lock file, which no other descriptor affects. The
database itself cannot take that lock: on macOS and NFS it would conflict with SQLite's own. Where
the lock file cannot be used, and for programs that do not know it, SQLite's locks still apply.
"""

from __future__ import annotations

import os
import sys
import threading
import time
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final

from trio_gossip._process.fork import call_in_children, register_fork_hooks
from trio_gossip._util.atomic_file import create_private

if sys.platform != "win32":
    import fcntl

if TYPE_CHECKING:
    from collections.abc import Generator
    from pathlib import Path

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
        """The thread that holds the lock for its fork. A fork that has timed out holds none."""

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


transactions: Final = _Transactions()
call_in_children(transactions.in_child)
register_fork_hooks(before=transactions.before_fork, after_in_parent=transactions.after_fork)


class LockedError(Exception):
    """Another process has locked the file."""

    def __init__(self, text: str = "another process has locked it") -> None:
        super().__init__(text)


@contextmanager
def hold_lock_file(path: str, timeout: float, *, is_writing: bool) -> Generator[None]:
    """Hold a lock file if it can be used, which readers share.

    Raises:
        LockedError: Another process has held it for ``timeout`` seconds.
    """
    if sys.platform == "win32":  # where a lock belongs to its handle, so SQLite's is enough
        yield
        return
    # NFS gives an exclusive lock only to a descriptor for writing.
    access, kind = (os.O_RDWR, fcntl.LOCK_EX) if is_writing else (os.O_RDONLY, fcntl.LOCK_SH)
    deadline = time.monotonic() + timeout
    try:
        with suppress(OSError):  # no writer has created it yet, or the file system has no flock
            transactions.descriptor = os.open(path, access | os.O_NOFOLLOW | os.O_NONBLOCK)
            while True:
                with suppress(BlockingIOError):
                    fcntl.flock(transactions.descriptor, kind | fcntl.LOCK_NB)
                    break
                if time.monotonic() >= deadline:
                    raise LockedError
                time.sleep(_POLL_SECONDS)
        yield
    finally:
        # A child that is forked from here on must not close a descriptor that has been reused.
        descriptor = transactions.descriptor
        transactions.descriptor = None
        if descriptor is not None:
            with suppress(OSError):  # a child that C code has forked may have a copy
                fcntl.flock(descriptor, fcntl.LOCK_UN)
            os.close(descriptor)


def prepare_lock_file(path: Path) -> None:
    """Create a lock file, or replace one that a run as another user has left."""
    if sys.platform != "win32":
        with suppress(OSError):  # usually it exists already
            if path.exists() and not os.access(path, os.R_OK | os.W_OK):
                path.unlink()
            os.close(create_private(path))
