"""How a dial through the encrypting wrapper ends if its first write does not succeed."""

import pytest
import trio

from tests.transports.encrypted_helpers import K1
from trio_gossip import Address, TransportWrapper
from trio_gossip._model.failures import DialFailure
from trio_gossip.transport import DialError
from trio_gossip_transports import EncryptedTransport, Keyring, MemoryNetwork

pytestmark = [
    pytest.mark.usefixtures("autojump_clock"),
    pytest.mark.parametrize(
        "options",
        [{}, {"sealing": "memberlist", "send_plain": True}],
        ids=["handshake", "plain label"],
    ),
]

PEER = Address("peer", 7946)


class Unwritable(trio.abc.Stream):
    """A stream whose writes break or hang, and which records how it was closed."""

    def __init__(self, *, is_broken):
        self._is_broken = is_broken
        self.endings = []

    async def send_all(self, data):
        if self._is_broken:
            raise trio.BrokenResourceError
        await trio.sleep_forever()

    async def wait_send_all_might_not_block(self):
        await trio.sleep_forever()

    async def receive_some(self, max_bytes=None):
        await trio.sleep_forever()

    async def aclose(self):
        self.endings.append("closed")

    async def abort(self):
        self.endings.append("aborted")


async def dial_over(stream, options):
    class Inner(TransportWrapper):
        async def dial(self, address, peer_name, connected):
            assert (address, peer_name) == (PEER, "name")
            return stream

    inner = Inner(MemoryNetwork().transport("a"))
    await EncryptedTransport(inner, Keyring([K1]), b"lab", **options).open_stream(PEER, "name")


async def test_a_stream_that_breaks_at_once_is_closed_and_counts_as_reset(options):
    stream = Unwritable(is_broken=True)
    with pytest.raises(DialError, match=str(PEER)) as caught:
        await dial_over(stream, options)
    assert caught.value.failure is DialFailure.RESET
    assert stream.endings[:1] == ["closed"]


async def test_a_cancelled_dial_is_aborted_to_free_its_port(options):
    stream = Unwritable(is_broken=False)
    with trio.move_on_after(1):
        await dial_over(stream, options)
    assert stream.endings[:1] == ["aborted"]
