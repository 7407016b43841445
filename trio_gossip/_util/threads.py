"""The start of the library's own threads."""

from __future__ import annotations

from contextvars import Context
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from threading import Thread


def start_in_empty_context(thread: Thread) -> None:
    """Start a thread that neither sees nor keeps the caller's context variables.

    From Python 3.14 a thread can inherit a copy of them, and free-threaded builds do so by default.
    The caller is often a web request, whose user must not appear in the member's later work.
    """
    Context().run(thread.start)  # `start` makes the copy, which the thread keeps until it ends
