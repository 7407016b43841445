"""Where an encrypted transport puts its label while it does not encrypt."""

import pytest

from tests.transports.encrypted_helpers import K1, sealing
from trio_gossip_transports import EncryptedTransport, Keyring, MemoryNetwork


@pytest.mark.parametrize(("label", "format_"), [(b"", "memberlist"), (b"prod", "native")])
async def test_a_missing_keyring_does_not_silently_turn_encryption_off(label, format_):
    with pytest.raises(TypeError, match="must be a Keyring"):
        EncryptedTransport(MemoryNetwork().transport("a"), None, label, format_)


@pytest.mark.usefixtures("autojump_clock")
async def test_a_member_without_encryption_can_read_the_plain_packets_of_a_rollout():
    network = MemoryNetwork()
    plain = network.transport("b")
    sealing(network, "a", label=b"prod", send_plain=True).send_packet(b"hello", plain.local_address)
    assert [packet.data for packet in await plain.receive_packets()] == [b"hello"]


class Locator:
    def get_labels(self):
        return b"", b""


async def test_a_search_sends_the_label_only_once_the_member_encrypts(monkeypatch):
    inner = MemoryNetwork().transport("a")
    monkeypatch.setattr(type(inner), "locator", Locator())
    transport = EncryptedTransport(inner, Keyring([K1]), b"prod", send_plain=True)
    assert transport.locator.get_labels() == (b"prod", b"")
    transport.send_plain = False
    assert transport.locator.get_labels() == (b"prod", b"prod")
