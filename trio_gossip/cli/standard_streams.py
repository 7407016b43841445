"""Protection against standard streams that are closed, full or unread.

Invariant: the state of a standard stream never blocks or stops an agent.
"""

from __future__ import annotations

import io
import logging
import os
import select
import sys
import threading
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, TextIO, cast

if TYPE_CHECKING:
    from collections.abc import Generator

    from _typeshed import ReadableBuffer

WAITING_BYTES_MAX: Final = 1 << 20
"""Maximum bytes buffered for standard error. Further lines are dropped until the buffer drains, and
a notice in their place gives their number.
"""

FLUSH_SECONDS: Final = 1.0
"""Time to wait at exit for a reader of standard error that makes no progress."""

_ATOMIC_BYTES: Final[int] = getattr(select, "PIPE_BUF", 4096)
"""Size up to which a write to a pipe is atomic, so that lines stay intact in a shared pipe."""


def read_some(descriptor: int, most: int) -> bytes:
    """Read like :func:`os.read`, but get UTF-8 from a Windows console, whatever its code page."""
    if sys.platform == "win32":
        with os.fdopen(descriptor, "rb", buffering=0, closefd=False) as file:
            return file.read(most)
    return os.read(descriptor, most)


def write_some(descriptor: int, data: bytes | bytearray) -> int:
    """Write like :func:`os.write`, but let a Windows console take UTF-8, whatever its code page."""
    if sys.platform == "win32":
        with os.fdopen(descriptor, "wb", buffering=0, closefd=False) as file:
            return file.write(data)
    return os.write(descriptor, data)


def open_closed_streams() -> None:
    """Open ``/dev/null`` in place of each closed standard stream.

    Otherwise a socket would get the free descriptor number, and printed text would be sent to it.
    """
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= 2:
        os.set_inheritable(descriptor, True)
    os.close(descriptor)
    sys.stdin = sys.stdin or open(0)  # noqa: SIM115 - for as long as the process lives
    sys.stdout = sys.stdout or open(1, "w")  # noqa: SIM115
    sys.stderr = sys.stderr or open(2, "w")  # noqa: SIM115


@contextmanager
def nonblocking_stderr() -> Generator[None]:
    """Make writes to ``sys.stderr``, including log messages, non-blocking within the block.

    A full pipe, or a terminal stopped with Ctrl-S, would otherwise block the trio thread. The agent
    would stop acking probes, and the other members would declare it failed.
    """
    original = sys.stderr
    output = NonblockingOutput(2)
    nonblocking = io.TextIOWrapper(
        output, original.encoding, "backslashreplace", line_buffering=True
    )
    _replace_stderr(original, nonblocking)
    try:
        yield
    finally:
        if output.finish():  # if the reader is stuck, later writes must not block either
            _replace_stderr(nonblocking, original)


def _replace_stderr(old: TextIO, new: TextIO) -> None:
    sys.stderr = new
    for handler in logging.root.handlers:
        if getattr(handler, "stream", None) is old:
            cast("logging.StreamHandler[TextIO]", handler).setStream(new)


class NonblockingOutput(io.FileIO):
    """A file whose :meth:`write` never blocks, because a background thread does the writing.

    A failed write is retried when the next line arrives, since a full disk may have space again.
    """

    def __init__(self, descriptor: int) -> None:
        super().__init__(descriptor, "w", closefd=False)
        self._waiting = bytearray()
        self._lost = 0
        self._wakeup = threading.Event()
        self._is_finished = False
        self._thread = threading.Thread(target=self._write_loop, daemon=True)
        self._thread.start()

    def write(self, data: ReadableBuffer, /) -> int:
        """Buffer all of ``data``, or count its lines as lost if the buffer is full."""
        chunk = bytes(data)
        if len(self._waiting) + len(chunk) > WAITING_BYTES_MAX:
            self._lost += chunk.count(b"\n") or 1
        else:
            self._waiting += self._pop_loss_notice() + chunk
            self._wakeup.set()
        return len(chunk)

    def finish(self) -> bool:
        """Flush for as long as the reader makes progress; return whether all was written."""
        self._waiting += self._pop_loss_notice()
        self._is_finished = True
        self._wakeup.set()
        before = len(self._waiting) + 1
        while self._thread.is_alive() and len(self._waiting) < before:
            before = len(self._waiting)
            self._thread.join(FLUSH_SECONDS)
        return not self._waiting

    def _pop_loss_notice(self) -> bytes:
        lost, self._lost = self._lost, 0
        line = f"trio-gossip: {lost} lines were dropped here: standard error was not writable\n"
        return line.encode() if lost else b""

    def _write_loop(self) -> None:
        is_finished = False
        while not is_finished:
            self._wakeup.wait()
            self._wakeup.clear()
            is_finished = self._is_finished  # read before draining, so that no data can follow it
            try:
                while self._waiting:
                    self._write_some()
            except OSError:
                continue

    def _write_some(self) -> None:
        end = self._waiting.rfind(b"\n", 0, _ATOMIC_BYTES) + 1 or _ATOMIC_BYTES
        try:
            del self._waiting[: write_some(self.fileno(), self._waiting[:end])]
        except BlockingIOError:  # another process made the shared file non-blocking
            select.select((), (self,), ())
