"""Cooperation with libraries that the program may use. Importing this module loads none of them.

Each workaround can go by itself, and the module with the last:

* Exit: ``sys.is_finalizing()`` is still false while Python waits for threads and runs exit
  handlers. The private flag can go when a public one covers that time, also in a child of
  multiprocessing.
* gevent and eventlet: after their patches ``threading.Thread`` starts no real thread. The check can
  go when a member can run in a patched program.
* anyio: its scopes cancel a task again at each ``await``, also at one of ``asyncio.shield``. The
  backend's private name can go when anyio can tell whether it is in use without loading that
  backend.
* Celery: a worker process ends with ``os._exit``, which skips ``atexit``. The signal can go when
  workers run their exit handlers.
* OpenTelemetry: ``is_instrumentation_enabled`` is in the package for instrumentations, which a
  program need not have. The private key can go when the API package has such a function.
* pydantic: given a changed copy of a model's schema, ``SchemaSerializer`` ignores it and reuses the
  serializer of the model's class. The private argument can go when a public one turns that off.
"""

from __future__ import annotations

import os
import select
import socket
import sys
import threading
from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop
    from collections.abc import Callable


def find_asyncio_loop() -> AbstractEventLoop | None:
    """Return the asyncio loop that is running in this thread, if any."""
    try:
        loop: AbstractEventLoop = sys.modules["asyncio"].get_running_loop()
    except (KeyError, RuntimeError):
        return None
    return loop


def is_exiting() -> bool:
    """Return whether the program's main code has ended, also in a child of multiprocessing."""
    processes = sys.modules.get("multiprocessing.util")
    if processes is not None and processes.is_exiting():
        return True
    return bool(getattr(threading, "_SHUTTING_DOWN", False))


def refuse_green_threads() -> None:
    """Raise RuntimeError if gevent or eventlet has patched the program."""
    if _is_patched():
        raise RuntimeError("a member needs a real thread: gevent or eventlet patched threading")


def _is_patched() -> bool:
    """Return whether gevent or eventlet has patched a part of Python that a member needs."""
    for patchable in (socket.socket, threading.get_ident):
        module = getattr(patchable, "__module__", None) or ""
        package, _, _ = module.partition(".")
        if package in ("gevent", "eventlet"):
            return True
    # A patch of `select` alone shows in the removal of epoll and kqueue.
    return os.name == "posix" and not (hasattr(select, "epoll") or hasattr(select, "kqueue"))


def shield_from_anyio() -> AbstractContextManager[object]:
    """Return a block of an asyncio task that no enclosing scope of anyio cancels."""
    # Without its backend anyio has no scopes, and making one would import that backend.
    anyio = sys.modules.get("anyio") if "anyio._backends._asyncio" in sys.modules else None
    return nullcontext() if anyio is None else anyio.CancelScope(shield=True)


def call_at_celery_exit(callback: Callable[..., None]) -> None:
    """Register a function for the end of a Celery worker, which runs no exit handlers."""
    if (celery := sys.modules.get("celery.signals")) is not None:
        celery.worker_process_shutdown.connect(callback)


def is_tracing_suppressed() -> bool:
    """Return whether the caller is in a block of OpenTelemetry's ``suppress_instrumentation``."""
    context = sys.modules["opentelemetry.context"]  # only a tracer asks, and it has imported this
    key = getattr(context, "_SUPPRESS_INSTRUMENTATION_KEY", None)  # it has no public name
    return key is not None and bool(context.get_value(key))


def build_pydantic_writer(schema: dict[str, Any], config: Any) -> Callable[..., bytes]:
    """Return a ``to_json`` that follows a core schema, also where a model has a serializer."""
    from pydantic_core import SchemaSerializer  # pydantic is optional

    make: Any = SchemaSerializer
    try:
        serializer: SchemaSerializer = make(schema, config, _use_prebuilt=False)
    except TypeError:  # an older pydantic, for which each model's node needs a "serialization"
        serializer = make(schema, config)
    return serializer.to_json
