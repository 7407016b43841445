"""The tasks of a streaming call. It is an ordinary call, whose items precede an empty response."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.errors import ClusterStoppedError
from trio_gossip._runtime.rpc.context import INLET
from trio_gossip._runtime.rpc.handler_context import current_call

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable

    from trio_gossip.services._rpc.items import Inlet, Outlet, ToMember

_BURST_SECONDS: Final = 0.001
"""Seconds for which a generator that never waits may run before other tasks get their turn."""


def current_outlet(post: ToMember) -> Outlet:
    """Return the outlet of the current streaming handler, which reaches its member by ``post``."""
    call = current_call()
    assert call is not None
    assert call.outlet is not None
    call.outlet.post = post
    return call.outlet


async def send_items(items: AsyncGenerator[bytes, None]) -> None:
    """Send the items of the current handler under trio, and close its generator in this task."""
    outlet = current_outlet(trio.lowlevel.current_trio_token().run_sync_soon)
    burst_ends = trio.current_time()
    try:
        async for item in items:
            # Wait if the window is full. After a burst the wait ends at once, but lets other tasks
            # run.
            if not outlet.put(item) or trio.current_time() >= burst_ends:
                # A cancel scope that is open at the `yield` must raise inside the generator,
                # hence the shield. A cancelled call closes the outlet, which ends the wait.
                with trio.CancelScope(shield=True):
                    ready = trio.Event()
                    outlet.wait(ready.set)
                    await ready.wait()
                if outlet.is_closed:
                    break
                burst_ends = trio.current_time() + _BURST_SECONDS
    finally:
        await close_generator(items)


async def close_generator(items: AsyncGenerator[object, None]) -> None:
    """Close a generator, even one that has a nursery open at its ``yield``."""
    try:
        await items.aclose()
    except* GeneratorExit:  # the nursery has wrapped it in a group
        pass


async def receive_items(inlet: Inlet, ask: Callable[[], Awaitable[object]]) -> None:
    """Make a call as a streaming call. Its items and its outcome go to the inlet."""
    before = INLET.set(inlet)
    try:
        await ask()
        inlet.end(None)
    except Exception as error:
        inlet.end(error)
    finally:
        inlet.end(ClusterStoppedError())  # a cancelled stream must not look complete
        INLET.reset(before)
