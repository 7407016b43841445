"""The TCP accept loop. Cancellation loses no connection, and only a broken socket ends it."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._process.fork import close_in_children
from trio_gossip._util.logs import get_logger
from trio_gossip._util.throttle import LogThrottle
from trio_gossip_transports._sockets.addresses import address_of
from trio_gossip_transports._sockets.errors import OUT_OF_RESOURCES, TRANSIENT, UNUSABLE, name_of
from trio_gossip_transports._sockets.open_files import keep_files_available
from trio_gossip_transports._util import ConflictDetector

if TYPE_CHECKING:
    import socket

    from trio_gossip._model.addresses import Address

_logger = get_logger("trio_gossip_transports.accepting")

_ACCEPT_DELAY_MIN: Final = 0.005
_ACCEPT_DELAY_MAX: Final = 1.0
"""Maximum backoff after "too many open files" or an unexpected error. Accepting is retried
indefinitely.
"""

ACCEPT_BATCH: Final = 32
"""Maximum number of connections accepted before yielding to other tasks. With only one per pass of
the event loop, a busy process would keep a joining fleet waiting until the joins time out.
"""

_LOG_INTERVAL_SECONDS: Final = 60.0
"""Minimum interval between warnings about failures to accept."""


class Accepter:
    """The accept loop of one listening socket, which the caller continues to own.

    Args:
        tcp: A non-blocking, listening socket.
        closed: An event that the owner sets before it closes ``tcp``.

    Attributes:
        accepted: Number of accepted streams.
        errors: Failures to accept, by error name.
    """

    def __init__(self, tcp: socket.socket, closed: trio.Event) -> None:
        self.accepted = 0
        self.errors: Counter[str] = Counter()
        self._tcp = tcp
        self._closed = closed
        self._throttle = LogThrottle(_LOG_INTERVAL_SECONDS)
        self._consecutive = 0
        self._busy = ConflictDetector("another task is already accepting streams")

    def move_to(self, tcp: socket.socket) -> None:
        """Accept on another socket from now on, also in a call that waits for the previous one."""
        self._tcp = tcp

    async def accept(self) -> tuple[trio.SocketStream, Address]:
        """Wait for a connection. Back off if out of files or memory, or after an unexpected error.

        Raises:
            trio.BusyResourceError: Another task is already in this call.
            trio.ClosedResourceError: The owner closed the socket.
            OSError: The listening socket is broken.
        """
        delay = _ACCEPT_DELAY_MIN
        with self._busy:
            while True:
                # No await after accept(): a connection that has left the kernel's queue must reach
                # the caller even if the caller is being cancelled.
                if self._consecutive % ACCEPT_BATCH:
                    await trio.lowlevel.checkpoint_if_cancelled()
                else:
                    with suppress(trio.ClosedResourceError):  # it may only have been replaced
                        await trio.lowlevel.wait_readable(self._tcp)
                self._check_open()
                try:
                    connection, raw = self._tcp.accept()
                except BlockingIOError:  # matched by type: Windows has another number for it
                    self._consecutive = 0
                except OSError as error:
                    self._consecutive = 0
                    if error.errno in UNUSABLE:
                        raise
                    self.errors[name_of(error)] += 1
                    if error.errno in OUT_OF_RESOURCES or error.errno not in TRANSIENT:
                        # The connection may stay queued and the socket readable, so back off.
                        if self._throttle.admits("accept", trio.current_time()):
                            _logger.warning("cannot accept a stream (%s); retrying", error)
                        with trio.move_on_after(delay):
                            await self._closed.wait()
                            self._check_open()
                        delay = min(2 * delay, _ACCEPT_DELAY_MAX)
                else:
                    self._consecutive += 1
                    if not raw:  # on macOS, if the peer disconnected before accept()
                        connection.close()
                        self.errors["ECONNABORTED"] += 1
                        continue
                    self.accepted += 1
                    close_in_children(connection)
                    keep_files_available(connection.fileno())
                    stream = trio.SocketStream(trio.socket.from_stdlib_socket(connection))
                    return stream, address_of(raw)

    def _check_open(self) -> None:
        if self._closed.is_set():
            raise trio.ClosedResourceError("the transport is closed")
