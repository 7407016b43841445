"""Django's cache clients in the worker threads that run jobs and handlers.

Django keeps these clients in an ``asgiref.local.Local``, which from asgiref 3.8 is a context
variable. Each call gets a fresh copy of the context that registered its function. So it would open
clients of its own and drop them, or, with an older asgiref, share those of the registering thread.

Here each worker thread keeps its own value of that variable from call to call. The value is never
looked into, because its type differs between versions of asgiref. Nor is the caller's value ever
changed: asgiref 3.8 would change it in place, for every context that shares it.

The public way is ``caches.close_all()`` after each call, as after a request. But each call would
still create its clients, and so connect again. Django has no setting that ties them to a thread, so
this module reads the private ``caches._connections``.

This module can go when every supported Django keeps its cache clients per thread or per process, or
has a setting for that.
"""

from __future__ import annotations

import os
import sys
import threading
import weakref
from contextvars import Context, ContextVar, copy_context
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable

R = TypeVar("R")


def call_with_own_caches(function: Callable[..., R], *args: Any) -> R:
    """Call a function with this worker thread's cache clients, in a context made for this call."""
    caches = getattr(sys.modules.get("django.core.cache"), "caches", None)
    storage = getattr(caches, "_connections", None)
    if storage is None:  # the program does not use Django's cache
        return function(*args)
    clients = _THREAD.clients
    if clients is None or clients.storage is not storage:  # `override_settings` replaces it
        clients = _Clients(caches, storage)
        _THREAD.clients = clients
    values = clients.values
    for variable, value in values.items():
        variable.set(value)
    try:
        return function(*args)
    finally:
        for variable in values:
            values[variable] = variable.get()


class _Clients:
    """The cache clients of one thread, which are closed when it ends.

    Attributes:
        storage: Django's ``Local``.
        values: The context variable behind it, with this thread's value. Before asgiref 3.8 there
            is none, and the clients belong to their thread anyway.
    """

    def __init__(self, caches: Any, storage: Any) -> None:
        self.storage = storage
        self.values = Context().run(_empty_values, storage)
        at_end_of_thread = weakref.finalize(self, _close, caches, storage, self.values, os.getpid())
        at_end_of_thread.atexit = False  # the thread may still be using them


def _empty_values(storage: Any) -> dict[ContextVar[Any], Any]:
    """Return the variables that an empty ``Local`` sets. The current context must be empty."""
    storage.trio_gossip_probe = None
    del storage.trio_gossip_probe
    return dict(copy_context())


def _close(caches: Any, storage: Any, values: dict[ContextVar[Any], Any], pid: int) -> None:
    """Close a thread's clients, unless a fork has ended the thread and the parent still has it."""
    if not values or os.getpid() != pid or not sys.modules["django.conf"].settings.configured:
        return
    context = Context()
    for variable, value in values.items():
        context.run(variable.set, value)
    for alias in caches:
        client = context.run(getattr, storage, alias, None)
        if client is not None:
            client.close()


class _ThreadState(threading.local):
    """The attributes of one thread, which Python frees in that thread as it ends."""

    def __init__(self) -> None:
        self.clients: _Clients | None = None


_THREAD = _ThreadState()
