"""The standard streams as they are found: closed, full or read by nobody. None stops an agent."""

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
"""Bytes that wait until standard error takes them. Further lines are dropped until it does, and a
line in their place says how many."""

FLUSH_SECONDS: Final = 1.0
"""At the end, how long a reader of standard error may stand still."""


def open_closed_streams() -> None:
    """Let closed standard streams lead nowhere: a socket would get the number, and what is printed
    there.
    """
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= 2:
        os.set_inheritable(descriptor, True)
    os.close(descriptor)
    sys.stdin = sys.stdin or open(0)  # noqa: SIM115 - for as long as the process lives
    sys.stdout = sys.stdout or open(1, "w")  # noqa: SIM115
    sys.stderr = sys.stderr or open(2, "w")  # noqa: SIM115


@contextmanager
def nonblocking_stderr() -> Generator[None]:
    """Let no write to ``sys.stderr``, and no log line, wait for its reader.

    In trio's thread, a full pipe or a terminal that Ctrl-S has stopped would keep an agent from
    answering probes, and the others would declare it failed.
    """
    original, output = sys.stderr, NonblockingOutput(2)
    nonblocking = io.TextIOWrapper(
        output, original.encoding, "backslashreplace", line_buffering=True
    )
    _replace_stderr(original, nonblocking)
    try:
        yield
    finally:
        if output.finish():  # else what comes now must not wait either
            _replace_stderr(nonblocking, original)


def _replace_stderr(old: TextIO, new: TextIO) -> None:
    sys.stderr = new
    for each in logging.root.handlers:
        if getattr(each, "stream", None) is old:
            cast("logging.StreamHandler[TextIO]", each).setStream(new)


class NonblockingOutput(io.FileIO):
    """A file descriptor to which :meth:`write` never waits: a thread does. What is refused is tried
    again with the next line, since a disk may have room again.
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
        """Take all of it, or count its lines as lost."""
        chunk = bytes(data)
        if len(self._waiting) + len(chunk) > WAITING_BYTES_MAX:
            self._lost += chunk.count(b"\n") or 1
        else:
            self._waiting += self._pop_loss_notice() + chunk
            self._wakeup.set()
        return len(chunk)

    def finish(self) -> bool:
        """Wait for the rest while somebody reads; returns whether all of it was taken."""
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
        line = f"trio-gossip: {lost} lines are missing here: standard error took nothing\n"
        return line.encode() if lost else b""

    def _write_loop(self) -> None:
        is_finished = False
        while not is_finished:
            self._wakeup.wait()
            self._wakeup.clear()
            is_finished = self._is_finished  # looked at before what waits: nothing comes after it
            try:
                while self._waiting:
                    self._write_some()
            except OSError:
                continue

    def _write_some(self) -> None:
        # So much stays together in a pipe that others write to as well.
        end = self._waiting.rfind(b"\n", 0, select.PIPE_BUF) + 1 or select.PIPE_BUF
        try:
            del self._waiting[: os.write(self.fileno(), self._waiting[:end])]
        except BlockingIOError:  # a process that shares it made it non-blocking
            select.select((), (self,), ())
