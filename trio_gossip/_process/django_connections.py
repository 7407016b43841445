"""Django's database connections in the threads that run jobs and handlers.

A connection belongs to a thread, and Django looks after it only before and after a request. A job's
run or a handler's call is treated as a request here, so ``CONN_MAX_AGE``, health checks and pools
apply to it. Unlike a request, a job may run in its caller's thread, in the middle of other work.
So only the connections that jobs and handlers have opened are ever closed.

The public way is ``django.db.close_old_connections()``, which the request signals call too. But it
acts on all connections of the thread, and closes one that is inside ``atomic()``, so the caller
would lose its transaction. Nor does anything in it close a persistent connection when its thread
ends.

This module can go when Django offers a block for work outside of requests, which spares the
connections that were open before it, and closes a thread's connections at the thread's end.
"""

from __future__ import annotations

import sys
import threading
import weakref
from contextlib import AbstractContextManager, suppress
from typing import Any, TypeAlias

_Connections: TypeAlias = dict[Any, object]
"""Django's object for each database, with the driver's connection that it holds."""


def releasing_connections() -> AbstractContextManager[None]:
    """Close this thread's broken and expired connections around the block, as around a request."""
    return _Block()


class _Block:
    """A class, because each call of a plain handler enters one, and a generator is slower."""

    def __init__(self) -> None:
        self._of_caller: _Connections = {}

    def __enter__(self) -> None:
        kept = _THREAD.kept.connections
        for database, connection in _open_connections().items():
            is_in_transaction = not database.autocommit
            if kept.get(database) is connection and not is_in_transaction:
                del kept[database]  # a nested block has to leave it alone
                _release(database)  # it may have expired since the last block
            else:
                self._of_caller[database] = connection

    def __exit__(self, *_: object) -> None:
        for database, connection in _open_connections().items():
            if self._of_caller.get(database) is connection:
                continue
            _release(database)
            if database.connection is not None:
                _THREAD.kept.connections[database] = database.connection


def _release(database: Any) -> None:
    """Close a connection, or return it to its pool, unless Django would use it again."""
    with _ignoring_database_errors():
        if database.autocommit:
            database.close_if_unusable_or_obsolete()
        else:  # the next block would take an unfinished transaction for its caller's
            database.close()


def _close_all(connections: _Connections) -> None:
    for database in connections:
        # After a fork this runs in another thread, where Django refuses, as it should.
        with _ignoring_database_errors():
            database.close()


def _ignoring_database_errors() -> suppress:
    """Return a block for cleanup, whose failure must not get finished work repeated."""
    return suppress(sys.modules["django.db"].Error)


def _open_connections() -> _Connections:
    """Return this thread's open connections, or none if the program has not set Django up."""
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    if connections is None or not sys.modules["django.conf"].settings.configured:
        return {}
    if sys.modules["django"].VERSION >= (4, 1):
        # The driver of a database that this process never uses may not even be installed.
        databases = connections.all(initialized_only=True)
    else:
        databases = connections.all()
    return {
        database: database.connection for database in databases if database.connection is not None
    }


class _Kept:
    """The connections that stay open in one thread for its next job or handler."""

    def __init__(self) -> None:
        self.connections: _Connections = {}
        # An idle worker thread ends after a few seconds. Django's objects are in reference cycles,
        # so its connections would stay open until the next full garbage collection.
        at_end_of_thread = weakref.finalize(self, _close_all, self.connections)
        at_end_of_thread.atexit = False  # a forked child must not close its parent's connections


class _ThreadState(threading.local):
    """The attributes of one thread, which Python frees in that thread as it ends."""

    def __init__(self) -> None:
        self.kept = _Kept()


_THREAD = _ThreadState()
