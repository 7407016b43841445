"""How a dial through the encrypting wrapper ends if its handshake does not succeed."""

import pytest
import trio

from tests.transports.encrypted_helpers import K1, K2, K3, sealing
from trio_gossip import Address, TransportWrapper
from trio_gossip._model.failures import DialFailure
from trio_gossip.transport import DialError
from trio_gossip_transports import EncryptedTransport, Key, Keyring, MemoryNetwork
from trio_gossip_transports._encrypted.sealing.streams import NewKeyringError
from trio_gossip_transports._encrypted.stream import EncryptedStream

pytestmark = pytest.mark.usefixtures("autojump_clock")

first_writes = pytest.mark.parametrize(
    "options", [{}, {"sealing": "memberlist", "send_plain": True}], ids=["handshake", "plain label"]
)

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


@first_writes
async def test_a_stream_that_breaks_at_once_is_closed_and_counts_as_reset(options):
    stream = Unwritable(is_broken=True)
    with pytest.raises(DialError, match=str(PEER)) as caught:
        await dial_over(stream, options)
    assert caught.value.failure is DialFailure.RESET
    assert stream.endings[:1] == ["closed"]


@first_writes
async def test_a_cancelled_dial_is_aborted_to_free_its_port(options):
    stream = Unwritable(is_broken=False)
    with trio.move_on_after(1):
        await dial_over(stream, options)
    assert stream.endings[:1] == ["aborted"]


@pytest.mark.parametrize(
    ("offers", "is_changed_meanwhile", "message", "primary"),
    [
        pytest.param([[K2], [K3]], False, "newer keys, again", K2, id="twice"),
        pytest.param([[K2], [K2]], True, "newer keys, again", K1, id="during a rotation"),
        pytest.param([[]], False, "newer keys: a keyring needs", K1, id="no keys"),
    ],
)
async def test_a_dial_adopts_only_valid_keys_once_and_not_over_a_change(
    monkeypatch, offers, is_changed_meanwhile, message, primary
):
    remaining = iter(offers)
    ring = Keyring([K1])

    async def offer_keys(_):
        if is_changed_meanwhile:
            ring.install(K3)
        raise NewKeyringError(tuple(map(Key, next(remaining))))

    monkeypatch.setattr(EncryptedStream, "do_handshake", offer_keys)
    network = MemoryNetwork()
    network.transport(PEER.host)
    connections = []
    with pytest.raises(DialError, match=message) as caught:
        await sealing(network, "a", ring=ring).dial(PEER, None, lambda: connections.append(PEER))
    assert caught.value.failure is DialFailure.HANDSHAKE
    assert ring.snapshot.primary == Key(primary)
    assert connections == [PEER]
