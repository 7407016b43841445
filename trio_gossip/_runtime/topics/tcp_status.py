"""Asking the kernel whether a connection is dead or only slow, which its writer cannot tell.

The subscriber cannot report its progress on the connection instead. If the publisher has ended, its
host would respond with a reset, and discard the messages that it has yet to send.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from trio_gossip._runtime.tcp_info import read_tcp_info
from trio_gossip.services._topics.patience import TcpStatus

if TYPE_CHECKING:
    import trio

_TCP_INFO: Final = Struct("=2x B B 20x I 28x I 8x I 72x I")
"""Linux's ``struct tcp_info``, of which ``retransmits``, ``probes``, ``unacked``,
``last_ack_recv``, ``rtt`` and ``notsent_bytes`` are read.
"""


def read_tcp_status(stream: trio.abc.Stream) -> TcpStatus | None:
    """Return the state of the TCP connection beneath a stream, or None if it is unknown."""
    fields = read_tcp_info(stream, _TCP_INFO)
    if fields is None:  # also before Linux 4.6
        return None
    retransmits, probes, in_flight, silent_ms, round_trip_us, unsent = fields
    return TcpStatus(
        # If this host's own firewall drops the data, TCP sends probes and does not retransmit.
        retries=max(retransmits, probes),
        segments_in_flight=in_flight,
        unsent_bytes=unsent,
        silent_seconds=silent_ms / 1e3,
        round_trip=round_trip_us / 1e6,
    )
