"""Takes TCP connections from the kernel's queue, and loses none of them."""

from __future__ import annotations

import logging
from collections import Counter
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._util.fork import close_in_children
from trio_gossip._util.throttle import LogThrottle
from trio_gossip_transports._sockets.addresses import address_of
from trio_gossip_transports._sockets.errors import OUT_OF_RESOURCES, TRANSIENT, name_of
from trio_gossip_transports._util import ConflictDetector

if TYPE_CHECKING:
    import socket

    from trio_gossip._model.addresses import Address

_logger = logging.getLogger("trio_gossip_transports.accepting")

_ACCEPT_DELAY_MIN: Final = 0.005
_ACCEPT_DELAY_MAX: Final = 1.0
"""Longest wait after "too many open files"; accepting is tried again for ever."""

IN_A_ROW: Final = 12
"""Connections that are taken from the queue before other tasks have a turn. With one in each turn,
a busy process would keep a fleet that joins it waiting until the joins time out."""

_QUIET_SECONDS: Final = 60.0
"""Between two log lines about that."""


class Accepter:
    """Accepts the streams of one listening socket, which it borrows.

    Args:
        tcp: non-blocking and listening.
        closed: set by the owner before it closes ``tcp``.

    State: ``accepted`` counts streams, ``errors`` the transient errors by name.
    """

    def __init__(self, tcp: socket.socket, closed: trio.Event) -> None:
        self.accepted = 0
        self.errors: Counter[str] = Counter()
        self._tcp = tcp
        self._closed = closed
        self._throttle = LogThrottle(_QUIET_SECONDS)
        self._in_a_row = 0
        self._busy = ConflictDetector("another task is already accepting streams")

    async def accept(self) -> tuple[trio.SocketStream, Address]:
        """Wait for a connection. Out of files or memory: waits 5 ms, doubling to 1 s.

        Raises:
            trio.BusyResourceError: another task is in this call.
            trio.ClosedResourceError: the owner closed the socket.
            OSError: the socket itself is broken.
        """
        delay = _ACCEPT_DELAY_MIN
        with self._busy:
            while True:
                # No await after accept(): a connection that the kernel gave away must reach
                # the caller even if the caller is being cancelled.
                if self._in_a_row % IN_A_ROW:
                    await trio.lowlevel.checkpoint_if_cancelled()
                else:
                    await trio.lowlevel.wait_readable(self._tcp)
                self._check_open()
                try:
                    connection, raw = self._tcp.accept()
                except OSError as error:
                    self._in_a_row = 0
                    if error.errno not in TRANSIENT:
                        raise
                    if not isinstance(error, BlockingIOError):
                        self.errors[name_of(error)] += 1
                    if error.errno in OUT_OF_RESOURCES:
                        # The connection stays in the queue, so the socket stays readable.
                        if self._throttle.admits("out of resources", trio.current_time()):
                            _logger.warning("cannot accept a stream (%s); trying again", error)
                        with trio.move_on_after(delay):
                            await self._closed.wait()
                            self._check_open()
                        delay = min(2 * delay, _ACCEPT_DELAY_MAX)
                else:
                    self._in_a_row += 1
                    if not raw:  # macOS, when the peer was gone before its turn
                        connection.close()
                        self.errors["ECONNABORTED"] += 1
                        continue
                    self.accepted += 1
                    close_in_children(connection)
                    stream = trio.SocketStream(trio.socket.from_stdlib_socket(connection))
                    return stream, address_of(raw)

    def _check_open(self) -> None:
        if self._closed.is_set():
            raise trio.ClosedResourceError("the transport is closed")
