"""The library's loggers, which keep the program's log handlers out of a member's own thread.

A handler may block, or call the cluster, or wait for a lock whose holder waits for the member. So a
member's thread passes its records to a relay thread. It still waits briefly for each record, which
keeps the order with the program's own lines as long as the handlers are fast.
"""

from __future__ import annotations

import logging
import threading
import traceback
from collections import deque
from contextlib import contextmanager
from contextvars import Context, ContextVar, copy_context
from typing import TYPE_CHECKING, Final

from trio_gossip._util.real_clock import monotonic
from trio_gossip._util.threads import start_in_empty_context

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

WAIT_SECONDS: Final = 0.25
"""Maximum seconds for which a member's thread waits for log handlers within ``WINDOW_SECONDS``.
Further records are handled while the member goes on.
"""

WINDOW_SECONDS: Final = 10.0
"""Seconds after which a member's thread may wait for log handlers again."""

FLUSH_SECONDS: Final = 2.0
"""Maximum seconds for which a member that has stopped waits for its last records to be handled."""

RECORDS_MAX: Final = 10_000
"""Maximum number of a member's records that wait for a blocked log handler. Further records are
dropped, and a warning gives their number.
"""

LOG_LISTENER: Final[ContextVar[Callable[[logging.LogRecord], None] | None]] = ContextVar(
    "log listener", default=None
)
"""Set by the test kit, and called with each record that the library logs in this context. A log
handler would not do: its presence stops Python from printing warnings that nobody else handles.
"""

_local: Final = threading.local()


def get_logger(name: str) -> logging.Logger:
    """Return a logger whose records are relayed if they come from a member's own thread."""
    logger = logging.getLogger(name)
    logger.addFilter(_is_handled_here)
    return logger


def _is_handled_here(record: logging.LogRecord) -> bool:
    if (listener := LOG_LISTENER.get()) is not None:
        listener(record)
    relay: _Relay | None = getattr(_local, "relay", None)
    return relay is None or not relay.put(record)


@contextmanager
def logging_to(listener: Callable[[logging.LogRecord], None] | None) -> Generator[None]:
    """Set ``LOG_LISTENER`` within a block, and for the tasks that the block starts."""
    before = LOG_LISTENER.get()
    LOG_LISTENER.set(listener)
    try:
        yield
    finally:
        LOG_LISTENER.set(before)  # not `reset`, since a fixture may end in another context


@contextmanager
def relayed_logs() -> Generator[None]:
    """Relay the records that this thread logs within the block."""
    relay = _Relay()
    _local.relay = relay
    try:
        yield
    finally:
        _local.relay = None
        relay.close()


class _Relay:
    """A queue of records, and a thread that handles them from the first record on."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._records: deque[tuple[logging.LogRecord, Context]] = deque()
        self._thread: threading.Thread | None = None
        self._is_closed = False
        self._dropped = 0
        self._window_began = monotonic()
        self._waited = 0.0

    def put(self, record: logging.LogRecord) -> bool:
        """Take over a record, unless no thread can be started."""
        if self._thread is None:
            thread = threading.Thread(target=self._run, name="trio-gossip-logs", daemon=True)
            try:
                start_in_empty_context(thread)
            except RuntimeError:  # the interpreter is shutting down
                return False
            self._thread = thread
        began = monotonic()
        if began >= self._window_began + WINDOW_SECONDS:
            self._window_began = began
            self._waited = 0.0
        with self._changed:
            if len(self._records) >= RECORDS_MAX:
                self._dropped += 1
                return True
            self._records.append((record, copy_context()))
            self._changed.notify_all()
            if len(self._records) == 1 and self._waited < WAIT_SECONDS:
                self._changed.wait_for(lambda: not self._records, WAIT_SECONDS - self._waited)
                self._waited += monotonic() - began
        return True

    def close(self) -> None:
        """Let the thread end once it has handled all records, and wait a while for that."""
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()
        if self._thread is not None:
            self._thread.join(FLUSH_SECONDS)

    def _run(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._records or self._is_closed)
                if not self._records:
                    return
                record, context = self._records[0]
                dropped, self._dropped = self._dropped, 0
            try:
                context.run(logging.getLogger(record.name).handle, record)
                if dropped:
                    text = "dropped %d log records of a member, because a log handler was blocked"
                    logging.getLogger("trio_gossip").warning(text, dropped)
            except BaseException:  # even SystemExit, which would end the relay for good
                # Many handlers stop working once the interpreter has begun to exit.
                if logging.raiseExceptions and threading.main_thread().is_alive():
                    traceback.print_exc()
            del record, context  # a traceback would keep its call's request until the next record
            with self._changed:
                self._records.popleft()
                self._changed.notify_all()
