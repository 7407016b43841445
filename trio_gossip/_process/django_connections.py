"""Django's database connections, which belong to a thread and outlive it unless they are closed."""

from __future__ import annotations

import sys
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Generator


@contextmanager
def releasing_connections() -> Generator[None]:
    """Close the connections that this thread opens in the block, or return them to their pool."""
    before = _open_connections()  # the caller of a blocking job may be in a transaction
    try:
        yield
    finally:
        for connection in _open_connections() - before:
            with suppress(sys.modules["django.db"].Error):  # finished work must not be repeated
                connection.close()


def _open_connections() -> set[Any]:
    """Return this thread's open connections, or none if the program has not set Django up."""
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    if connections is None or not sys.modules["django.conf"].settings.configured:
        return set()
    return {database for database in connections.all() if database.connection is not None}
