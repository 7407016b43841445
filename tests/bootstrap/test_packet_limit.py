"""The packet limit that the help advises for WireGuard fits that tunnel."""

import re

import pytest

from trio_gossip._bootstrap.options.table import BY_NAME
from trio_gossip._bootstrap.security import Security, SecuritySettings
from trio_gossip_transports import Key, Keyring, MemoryNetwork

WIREGUARD_MTU = 1420
IPV6_AND_UDP_HEADERS = 48


@pytest.mark.parametrize("sealing", ["native", "memberlist"])
async def test_the_advised_limit_leaves_room_for_a_keyring_and_a_label(sealing):
    advice = re.search(r"(\d+) for WireGuard.* label of (\d+) bytes", BY_NAME["packet-limit"].help)
    limit, label_bytes = map(int, advice.groups())
    keyring = Keyring([Key.generate()])
    settings = SecuritySettings(keyring=keyring, label=b"x" * label_bytes, sealing=sealing)
    tunnel = MemoryNetwork(packet_limit=WIREGUARD_MTU - IPV6_AND_UDP_HEADERS)
    async with Security(settings, "a").wrap(tunnel.transport("a")) as transport:
        assert limit <= transport.packet_limit
