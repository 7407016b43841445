"""The conformance suite: all groups of rules in one class."""

from trio_gossip.testing.contract.closing import ClosingRules
from trio_gossip.testing.contract.packets import AddressRules, ReceivingRules, SendingRules
from trio_gossip.testing.contract.strangers import StrangerRules
from trio_gossip.testing.contract.streams import DiallingRules, StreamRules


class TransportContract(
    AddressRules,
    SendingRules,
    ReceivingRules,
    DiallingRules,
    StreamRules,
    StrangerRules,
    ClosingRules,
):
    """A base class for pytest, with one test for each rule of :class:`~trio_gossip.Transport`.

    Give a subclass a name that starts with ``Test``, and define :meth:`open_transport`::

        class TestMine(TransportContract):
            async def open_transport(self, name):
                return await open_socket_transport("127.0.0.1", 0)

    Each test runs its own trio loop, so pytest needs no plugin and no configuration. A failure is
    an :exc:`AssertionError` that states the broken rule.

    The transports must neither lose nor duplicate packets under light load. One test sends packets
    to malformed addresses, and to addresses that are reserved for documentation.

    Three tests play a stranger, which sends junk or stays silent. They are skipped unless the
    transport is a :class:`~trio_gossip.TransportWrapper`, or you define ``open_stranger``.
    """
