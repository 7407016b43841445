"""The end of a job's offer because its member has stopped, which Python should not print."""

from __future__ import annotations

import asyncio
import sys
import threading
from typing import Any

from trio_gossip._model.errors import ClusterStoppedError


class _OfferEndedError(ClusterStoppedError):
    """The end of an offer in a thread.

    A subclass of :exc:`SystemExit` would end the thread quietly too, but would stop an event loop
    that awaits the thread.
    """


class TaskEndedError(_OfferEndedError, asyncio.CancelledError):
    """The end of an offer in a task, which then counts as cancelled."""


def end_of_thread(error: ClusterStoppedError) -> ClusterStoppedError:
    """Return the error that ends an offer in the current thread, which will not print it."""
    me: Any = threading.current_thread()
    report = getattr(me, "_invoke_excepthook", None)

    def report_others(thread: threading.Thread) -> None:
        if report is not None and not isinstance(sys.exception(), _OfferEndedError):
            report(thread)

    me._invoke_excepthook = report_others  # unlike threading.excepthook, this is for one thread
    return _OfferEndedError(str(error))
