"""The nursery of an agent's tasks."""

from __future__ import annotations

from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import trio

from trio_gossip._runtime.exceptions import raise_unwrapped

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator


@asynccontextmanager
async def open_nursery() -> AsyncGenerator[trio.Nursery]:
    """Open a nursery that raises a single error bare, so that it is reported on one line."""
    try:
        async with trio.open_nursery() as nursery:
            yield nursery
    except BaseExceptionGroup as group:
        raise_unwrapped(group)
