"""The tasks of a streaming call. It is an ordinary call, whose items precede an empty response."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.errors import ClusterStoppedError, GossipError
from trio_gossip._runtime.rpc.context import INLET
from trio_gossip._runtime.rpc.handler_context import current_call

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable

    from trio_gossip.services._rpc.items import Inlet, Outlet

_BURST_SECONDS: Final = 0.001
"""Seconds for which a generator that never waits may run before other tasks get their turn."""

_WRITE_PASSES_MAX: Final = 16
"""Passes of trio's loop for which a slow generator waits until its item is written. After that, the
connection is taken to be blocked, and the generator continues while its window has room.
"""


def current_outlet() -> Outlet:
    call = current_call()
    assert call is not None
    assert call.outlet is not None
    return call.outlet


async def send_items(items: AsyncGenerator[bytes, None]) -> None:
    """Send the items of the current handler under trio, and close its generator in this task."""
    outlet = current_outlet()
    post = trio.lowlevel.current_trio_token().run_sync_soon
    # The first item counts as slow, since nothing is known yet about the generator's pace.
    burst_began = -math.inf
    item_began = -math.inf
    try:
        async for item in items:
            has_room = outlet.put(item, post)
            now = trio.current_time()
            if has_room and now < burst_began + _BURST_SECONDS:
                item_began = now
                continue
            await _pause(outlet)
            if now >= item_began + _BURST_SECONDS:
                # The next item may take as long, without a checkpoint. This one must leave first.
                await _write_now(outlet)
            if outlet.is_closed:
                break
            burst_began = trio.current_time()
            item_began = burst_began
    finally:
        await close_generator(items)


async def _pause(outlet: Outlet) -> None:
    """Let other tasks run, and wait if the window is full.

    A cancel scope that is open at the ``yield`` must raise inside the generator, so this is
    shielded. A cancelled call closes the outlet, which ends the wait.
    """
    if outlet.is_ready():
        await trio.lowlevel.cancel_shielded_checkpoint()
        return
    with trio.CancelScope(shield=True):
        ready = trio.Event()
        outlet.wait(ready.set)
        await ready.wait()


async def _write_now(outlet: Outlet) -> None:
    """Get the queued items to the transport, unless it is blocked. This is shielded too.

    A socket takes them immediately. A stream without ``send_nowait``, such as one of TLS, needs
    the connection's writer task, which takes a few passes of the loop.
    """
    outlet.flush()
    for _ in range(_WRITE_PASSES_MAX):
        if outlet.is_written:
            return
        await trio.lowlevel.cancel_shielded_checkpoint()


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
    except GossipError as error:
        # The traceback refers to the inlet. If the reader has just left, that cycle would stay.
        inlet.end(error.with_traceback(None))
    except Exception as error:
        inlet.end(error)
    finally:
        inlet.end(ClusterStoppedError())  # a cancelled stream must not look complete
        INLET.reset(before)
