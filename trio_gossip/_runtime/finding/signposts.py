"""The signpost that a member holds for the processes of its cluster on its host.

Each process tries to hold one of the cluster's two signposts. So two hold them, another takes over
when one of these ends, and a searching member always has a port to ask. Other clusters have others.
"""

from __future__ import annotations

from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING

import trio

from trio_gossip._model import seeds
from trio_gossip._model.addresses import Address

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from trio_gossip._model.locator import Locator
    from trio_gossip._util.nursery import ProtectedNursery
    from trio_gossip.transport import Transport


class Signpost:
    """One member's signpost, if it holds one."""

    def __init__(self, transport: Transport, locator: Locator) -> None:
        self._transport = transport
        self._locator = locator
        self._held: Address | None = None
        self._resources = ExitStack()

    def hold(self, ports: Sequence[int], nursery: ProtectedNursery) -> None:
        """Take one of ``ports`` if it is free, unless this member has one or cannot be searched."""
        host, own_port = self._transport.local_address
        if own_port not in seeds.member_ports():  # a search ignores a signpost to any other port
            return
        if self._held in [Address(host, port) for port in ports]:
            return
        self.release()  # the signposts change with the cluster's name and label
        for port in ports:
            with suppress(OSError):  # usually, another process has it
                accept = self._resources.enter_context(self._locator.listen(port))
                self._held = Address(host, port)
                scope = trio.CancelScope()
                self._resources.callback(scope.cancel)
                nursery.start_soon(self._serve, accept, scope, own_port.to_bytes(2))
                return

    def release(self) -> None:
        """Close the signpost at once, so that another process can take it."""
        self._held = None
        self._resources.close()

    async def _serve(
        self, accept: Callable[[], Awaitable[trio.abc.Stream]], scope: trio.CancelScope, port: bytes
    ) -> None:
        """Send this member's port to each process that connects."""
        with scope, suppress(OSError, trio.ClosedResourceError):
            while not scope.cancel_called:  # the socket may be closed before this task starts
                with suppress(trio.BrokenResourceError):
                    async with await accept() as stream:
                        await stream.send_all(port)  # an empty buffer takes this without waiting
