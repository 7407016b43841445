"""ICMP errors for outgoing datagrams, read from a UDP socket's error queue on Linux.

An unconnected UDP socket receives no ICMP errors unless it enables its error queue
(``IP_RECVERR``). Each queued error includes the destination of the datagram that caused it. Other
systems have no error queue, so there only TCP reveals a closed port.

Anyone who can forge a packet can forge an ICMP error, so a refusal is a reason to probe a member,
but never proof that it has failed.
"""

from __future__ import annotations

import errno
import socket
import struct
import sys
from collections import Counter
from typing import TYPE_CHECKING, Final, cast

from trio_gossip.transport import Refused
from trio_gossip_transports._sockets.addresses import address_of
from trio_gossip_transports._sockets.errors import name_of

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip_transports._sockets.addresses import SocketAddress

REFUSALS_MAX: Final = 1024
"""Maximum number of distinct refusing addresses kept until they are collected. Further addresses
are dropped (``refusals_dropped``).
"""

ERRORS_PER_READ: Final = 64
"""Maximum number of errors read per call, so that a flood of errors cannot stall the caller. The
kernel queues only as many errors as fit the receive buffer.
"""

# From <linux/in.h> and <linux/in6.h>; Python does not define these constants.
_IP_RECVERR: Final = 11
_IPV6_RECVERR: Final = 25

_EXTENDED_ERROR: Final = struct.Struct("=IBBBBII")
"""``struct sock_extended_err``: errno, origin, type, code, padding, info and data."""

_BY_ICMP: Final = (2, 3)
"""Origins of errors that came by ICMP or ICMPv6, rather than from the local kernel."""

_ANCILLARY_BYTES: Final = 256
"""Buffer size for the error, its sender's address, and any other ancillary data."""


class ErrorQueue:
    """A reader for the error queue of a bound, non-blocking UDP socket, which the caller owns.

    Attributes:
        is_enabled: Whether this system reports ICMP errors at all.
        refused: Number of "port unreachable" errors read.
        dropped: Number of those errors discarded because too many were pending, or because they
            named no destination.
        others: All other errors read, by error name.
    """

    def __init__(self, udp: socket.socket) -> None:
        self.move_to(udp)
        self.refused = 0
        self.dropped = 0
        self.others: Counter[str] = Counter()
        self._pending: dict[Address, None] = {}

    def move_to(self, udp: socket.socket) -> None:
        """Read the errors of this socket from now on."""
        self.is_enabled = _enable_error_queue(udp)
        self._udp = udp

    def __len__(self) -> int:
        return len(self._pending)

    def read(self) -> int:
        """Read up to :data:`ERRORS_PER_READ` queued errors, and return how many were read.

        The socket stays readable while errors remain, so the caller is woken again for the rest.
        """
        if sys.platform != "linux" or not self.is_enabled:  # the first is for type checkers
            return 0
        for number in range(ERRORS_PER_READ):
            try:
                # The original datagram is returned too. It is not needed, so pass a size of 0.
                found = self._udp.recvmsg(0, _ANCILLARY_BYTES, socket.MSG_ERRQUEUE)
            except OSError:  # queue empty, or socket broken, which the next receive reports
                return number
            self._record(found[1], cast("SocketAddress | None", found[3]))
        return ERRORS_PER_READ

    def drain(self) -> list[Refused]:
        """Return and clear the addresses that refused since the last call, in order of arrival."""
        pending, self._pending = self._pending, {}
        return [Refused(address) for address in pending]

    def _record(
        self, ancillary: list[tuple[int, int, bytes]], target: SocketAddress | None
    ) -> None:
        """Count an entry of the error queue, and keep its destination if that port is closed."""
        for level, kind, data in ancillary:
            is_error = (level, kind) in (
                (socket.IPPROTO_IP, _IP_RECVERR),
                (socket.IPPROTO_IPV6, _IPV6_RECVERR),
            )
            if not is_error or len(data) < _EXTENDED_ERROR.size:
                continue
            number, origin, *_ = _EXTENDED_ERROR.unpack_from(data)
            # Only "port unreachable" from the other host says that no process is listening.
            if number != errno.ECONNREFUSED or origin not in _BY_ICMP:
                self.others[name_of(OSError(number, ""))] += 1
                continue
            self.refused += 1
            address = address_of(target) if target else None
            has_room = address in self._pending or len(self._pending) < REFUSALS_MAX
            if address is None or not has_room:
                self.dropped += 1
            else:
                self._pending[address] = None


def _enable_error_queue(udp: socket.socket) -> bool:
    if sys.platform != "linux":
        return False
    try:
        if udp.family == socket.AF_INET6:
            udp.setsockopt(socket.IPPROTO_IPV6, _IPV6_RECVERR, 1)
        # A dual-stack socket needs both options, because its IPv4 datagrams get ICMPv4 errors.
        udp.setsockopt(socket.IPPROTO_IP, _IP_RECVERR, 1)
    except OSError:
        return False
    return True
