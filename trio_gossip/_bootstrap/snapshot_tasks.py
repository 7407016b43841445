"""The background tasks that keep a member's snapshot, whose module is imported on first use."""

from __future__ import annotations

import os
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, Final

import trio

from trio_gossip._process.fork import loading
from trio_gossip._runtime.exceptions import raise_unwrapped
from trio_gossip._util.nursery import ProtectedNursery

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator

    from trio_gossip._api.cluster import Cluster
    from trio_gossip._bootstrap.snapshot import Snapshot

LAST_WRITE_SECONDS: Final = 2.0
"""Maximum time in seconds that a stopping member waits for its snapshot to be written."""


@asynccontextmanager
async def background() -> AsyncGenerator[ProtectedNursery]:
    """Open a nursery that is cancelled when the block ends, and does not wrap a single error."""
    try:
        async with ProtectedNursery() as nursery:
            yield nursery
            nursery.cancel_scope.cancel()
    except BaseExceptionGroup as group:
        raise_unwrapped(group)


def load_snapshot(path: str | os.PathLike[str] | None) -> Snapshot | None:
    """Read a snapshot file, if a path is given."""
    if path is None:
        return None
    with loading:
        from trio_gossip._bootstrap.snapshot import Snapshot

    return Snapshot(os.fspath(path))


@asynccontextmanager
async def keep_snapshot(snapshot: Snapshot | None, member: Cluster[Any]) -> AsyncGenerator[None]:
    """Rejoin the members in a snapshot, and keep the file up to date until the block ends."""
    if snapshot is None:
        yield
        return
    try:
        async with background() as nursery:
            nursery.start_soon(snapshot.keep, member)
            nursery.start_soon(snapshot.find, member)
            yield
    finally:
        # Shielded, because the last changes must be saved after a cancellation too.
        with trio.CancelScope(deadline=trio.current_time() + LAST_WRITE_SECONDS, shield=True):
            await snapshot.write(member)
