"""The end of a job's offer because its member has stopped, which nobody should report.

The offer has to raise, so that its caller does not carry on as if the job were done. The public
ways to hide that error belong to the program: ``threading.excepthook`` is shared by all threads,
and may be replaced at any time, and Sentry's ``ignore_errors`` is an argument of
``sentry_sdk.init``.

This module can go when an :exc:`Exception` can mark itself as a normal end, which threads, asyncio
and Sentry do not report. A public exception hook for one thread would replace the only private
name.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from typing import Any

from trio_gossip._model.errors import ClusterStoppedError

_filtered_scopes: set[object] = set()
"""Sentry's one global scope, once it has the filter. Sentry would keep each further copy of it."""


class _OfferEndedError(ClusterStoppedError):
    """The end of an offer in a thread.

    A subclass of :exc:`SystemExit` would end the thread quietly too, but would stop an event loop
    that awaits the thread.
    """


class _TaskEndedError(_OfferEndedError, asyncio.CancelledError):
    """The end of an offer in a task, which then counts as cancelled."""


def end_of_task(error: ClusterStoppedError) -> ClusterStoppedError:
    """Return the error that ends an offer in the current asyncio task."""
    _hide_from_sentry()
    return _TaskEndedError(str(error))


def end_of_thread(error: ClusterStoppedError) -> ClusterStoppedError:
    """Return the error that ends an offer in the current thread, which will not print it."""
    _hide_from_sentry()
    me: Any = threading.current_thread()
    report = getattr(me, "_invoke_excepthook", None)

    def report_others(thread: threading.Thread) -> None:
        if report is not None and not isinstance(sys.exception(), _OfferEndedError):
            report(thread)

    me._invoke_excepthook = report_others  # unlike threading.excepthook, this is for one thread
    return _OfferEndedError(str(error))


def _hide_from_sentry() -> None:
    """Filter the end of an offer in Sentry's global scope.

    Sentry reports any :exc:`Exception` that ends a task or thread. The error has to be one, so that
    ``except ClusterStoppedError`` catches it. It also ends any task that awaits the offer, so a
    filter in the scope of the offering task would not do.
    """
    get_scope = getattr(sys.modules.get("sentry_sdk"), "get_global_scope", None)
    if get_scope is None:
        return
    scope = get_scope()
    if scope not in _filtered_scopes:
        _filtered_scopes.add(scope)
        scope.add_error_processor(_drop_event, _OfferEndedError)


def _drop_event(_event: object, _exc_info: object) -> None:
    """Return no event, which tells Sentry to send none."""
