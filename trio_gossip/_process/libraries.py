"""Cooperation with libraries that the program may use. Importing this module loads none of them."""

from __future__ import annotations

import sys
from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING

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


def shield_from_anyio() -> AbstractContextManager[object]:
    """Return a block of an asyncio task that no enclosing scope of anyio cancels."""
    # Without its backend anyio has no scopes, and making one would import that backend.
    anyio = sys.modules.get("anyio") if "anyio._backends._asyncio" in sys.modules else None
    return nullcontext() if anyio is None else anyio.CancelScope(shield=True)


def call_at_celery_exit(callback: Callable[..., None]) -> None:
    """Register a function for the end of a Celery worker, which runs no exit handlers."""
    if (celery := sys.modules.get("celery.signals")) is not None:
        celery.worker_process_shutdown.connect(callback)
