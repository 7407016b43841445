"""The loop that saves the backlog and reads what other processes have saved, in its own thread.

The thread runs on a timer and takes the backlog itself. So a write wakes nobody, and is saved even
while the program blocks its event loop.
"""

from __future__ import annotations

import sqlite3
import threading
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._runtime.store.location import DeniedError, UnusableError
from trio_gossip._runtime.store.locks import LockedError
from trio_gossip._util.text import describe_os_error
from trio_gossip._util.threads import start_in_empty_context

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._runtime.store.file import StoreFile
    from trio_gossip._runtime.store.table import Backlog, Row

SAVE_SECONDS: Final = 0.3
"""Seconds between two saves to the store, if anything has changed."""

READ_SECONDS: Final = 1.0
"""Seconds between two looks at the store for what other processes have saved, and between two
attempts after a failure.
"""

RECHECK_SECONDS: Final = 30.0
"""Seconds between two checks of a store that was found damaged while the member ran."""

LOCKED_TRIES: Final = 8
"""Number of consecutive attempts that find the store locked, after which that is a failure."""

_YIELD_SECONDS: Final = 0.02
"""Seconds between the transactions of a large backlog, in which other processes get the lock."""


class Writer:
    """The steps of the loop. The member's thread reads the attributes, and sets those that say so.

    Attributes:
        page: Rows that wait for the member, which sets this to None. Nothing is read until then.
        error: Why the last step failed, or None.
        saved: The backlog's ``added`` up to which all changes are in the file.
        reads_wanted: The member increments this to have the file read immediately.
        reads_done: The value of ``reads_wanted`` when the last read to the end began.
        accepted: The member sets this to the file's ``replacements`` once it has judged that file,
            and to None while it waits to do so. Nothing is written until then, or other processes
            could not tell what the file held.
    """

    def __init__(self, file: StoreFile, backlog: Backlog) -> None:
        self._file = file
        self._backlog = backlog
        self.page: dict[str, list[Row]] | None = None
        self.error: Exception | None = None
        self.steps = 0
        self.failures = 0
        self.saved = 0
        self.reads_done = 0
        self.accepted: int | None = 0
        self.reads_wanted = 1
        self._read_in = 0.0
        """Seconds until the next routine read, counted down by the pauses between steps."""
        self._locked_steps = 0
        """The number of consecutive steps that have found the file locked."""
        self._is_writable = False
        """Whether a write has succeeded since the last failure."""
        self._has_more = False
        """Whether changes are left of a round that takes several attempts, or wait behind it."""
        self._is_amid_round = False
        """Whether the last attempt has left its round unfinished."""

    def step(self) -> float:
        """Read and write what is due, and return the seconds until the next step."""
        try:
            self._read()
            self._write()
        except LockedError as error:
            self._locked_steps += 1
            pause = _YIELD_SECONDS if self._locked_steps < LOCKED_TRIES else self._fail(error)
        except Exception as error:  # whatever it is, the member must keep running and report it
            self._backlog.extend_round()
            pause = self._fail(error)
        else:
            self._locked_steps = 0
            # A file that has to be read first takes no batch, so a short pause would only poll.
            # The member wakes the writer after each page, and when it has accepted the file.
            pause = _YIELD_SECONDS if self._has_more and self._file.is_checked else SAVE_SECONDS
        self._read_in -= pause
        self.steps += 1
        return pause

    def _fail(self, error: Exception) -> float:
        """Record a failed step, and return the seconds until the next attempt."""
        self.error = error
        self._is_writable = False
        self.failures += 1
        if isinstance(error, UnusableError):
            return RECHECK_SECONDS
        return SAVE_SECONDS if isinstance(error, LockedError) else READ_SECONDS

    def _read(self) -> None:
        """Read the next page if that is due, and the member has taken the previous one."""
        wanted = self.reads_wanted
        is_due = self._read_in <= 0 or wanted > self.reads_done or not self._file.is_checked
        if is_due and self.page is None:
            rows, is_last = self._file.read()
            self.page = rows or None
            if is_last:
                self.reads_done = wanted
                self._read_in = READ_SECONDS

    def _write(self) -> None:
        """Save one batch, once the whole file has been checked and the member has accepted it."""
        file = self._file
        backlog = self._backlog
        if not file.is_checked or self.accepted != file.replacements:
            return
        # Without changes, a transaction still shows early whether the file can be written.
        is_all_saved = not backlog and self.saved == backlog.added
        if self._is_writable and file.exists and is_all_saved:
            return
        batch = backlog.take()
        is_long_round = self._is_amid_round or not batch.completes
        self._is_amid_round = True
        is_written = False
        try:
            is_written = file.write(batch)
        finally:
            if not is_written:
                backlog.put_back(batch)
        # What has waited for a long round must not wait for the timer too. The backlog is asked
        # because `completes` is 0 before the first change, although nothing is left.
        self._has_more = is_long_round and bool(backlog)
        if is_written:
            self._is_amid_round = self._has_more and not batch.completes
            self.saved = max(self.saved, batch.completes)
            self.error = None
            self._is_writable = True


def describe_failure(error: Exception) -> str:
    """Return the cause of a failed step, for a message. It is never empty."""
    if not str(error):  # as with MemoryError
        return type(error).__name__
    if isinstance(error, UnusableError | DeniedError | LockedError | sqlite3.Error):
        return str(error)
    return describe_os_error(error)


class WriterThread:
    """A thread that runs a writer's steps. Use it from the member's thread.

    Args:
        step: Runs one step, and returns the seconds until the next.
        stepped: Called in the member's thread after steps.
    """

    def __init__(self, step: Callable[[], float], stepped: Callable[[], object]) -> None:
        self._step = step
        self._stepped = stepped
        self._token = trio.lowlevel.current_trio_token()
        self._woken = threading.Event()
        self._is_stopped = False
        # A daemon, because a disk that hangs must not keep the process from ending.
        thread = threading.Thread(target=self._run, name="trio-gossip store", daemon=True)
        start_in_empty_context(thread)

    def _run(self) -> None:
        with suppress(trio.RunFinishedError):
            while not self._is_stopped:
                pause = self._step()
                self._token.run_sync_soon(self._stepped, idempotent=True)
                if self._woken.wait(pause):
                    self._woken.clear()

    def wake(self) -> None:
        """Run the next step now."""
        self._woken.set()

    def stop(self) -> None:
        """End the thread after its current step."""
        self._is_stopped = True
        self.wake()


class WriterTask:
    """A stand-in for :class:`WriterThread` in virtual time, where the database is in memory."""

    def __init__(self, step: Callable[[], float], stepped: Callable[[], object]) -> None:
        self._scope = trio.CancelScope()
        self._pause = trio.CancelScope()
        trio.lowlevel.spawn_system_task(self._run, step, stepped)

    async def _run(self, step: Callable[[], float], stepped: Callable[[], object]) -> None:
        with self._scope:
            while not self._scope.cancel_called:
                with trio.move_on_after(step()) as self._pause:
                    stepped()
                    await trio.sleep_forever()

    def wake(self) -> None:
        """Run the next step now."""
        self._pause.cancel()

    def stop(self) -> None:
        self._scope.cancel()
