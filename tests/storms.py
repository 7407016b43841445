"""A bound on the packets in a random history, for every network in memory.

Two members that answer each other without a pause break no promise that a history checks. They only
make it slow, because virtual time hardly advances.

Only the datagrams of ``MemoryTransport`` are counted: not streams, real sockets or the simulator.
And one packet that goes back and forth exceeds the bound only if its round trip is under 1.25 ms.
"""

from collections import Counter
from contextlib import contextmanager

import pytest
import trio

from trio_gossip_transports import MemoryTransport

PACKETS_MAX = 800
"""Maximum number of packets from one process to one address within a second of the test's clock.

The busiest of 100 sampled histories sent 98. A storm over a round trip of 1 ms sends 1,000.
"""


class _Meter:
    """The packets on each link in the current second, and the description of the first storm."""

    def __init__(self):
        self.storm = None
        self._second = None
        self._packets = Counter()

    def count(self, transport, address):
        second = int(trio.current_time())
        if second != self._second:
            self._second = second
            self._packets.clear()
        self._packets[transport, address] += 1
        if self.storm is None and self._packets[transport, address] > PACKETS_MAX:
            self.storm = (
                f"a storm of packets: {transport.local_address} sent more than {PACKETS_MAX} "
                f"to {address} in second {second}. Look for a message that is repeated at once."
            )


@contextmanager
def failing_on_storms():
    """Fail the test as soon as a link carries more than ``PACKETS_MAX`` packets in a second."""
    meter = _Meter()
    send_packet = MemoryTransport.send_packet

    def send_counted(transport, data, address, peer_name=None):
        meter.count(transport, address)
        if meter.storm is not None:
            pytest.fail(meter.storm)
        send_packet(transport, data, address, peer_name)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(MemoryTransport, "send_packet", send_counted)
        try:
            yield
        finally:
            # A history may take the failure for a member's crash, or bury it in later errors.
            if meter.storm is not None:
                raise pytest.fail.Exception(meter.storm, pytrace=False) from None
