"""A device that has missed the removal of its key boots first after a power cut."""

import pytest
import trio

from tests.transports.encrypted_helpers import K1, rotated
from trio_gossip import open_member
from trio_gossip.testing import GossipNetwork
from trio_gossip_transports import Keyring


@pytest.mark.long
@pytest.mark.parametrize("seeds", [["old", "a"], ["old:7946", "a:7946"]])
@pytest.mark.parametrize("leaked", [True, False])
def test_a_device_waits_for_an_old_key_only_during_its_grace(tmp_path, seeds, leaked):
    rotated(Keyring([K1], path=tmp_path / "keys"), leaked=leaked)
    network = GossipNetwork(0)

    async def program(name):
        keyring = Keyring([K1]) if name == "old" else Keyring.load(tmp_path / "keys")
        join = [] if name == "old" else seeds
        async with open_member(name, cluster="shop", keyring=keyring, join=join):
            await trio.sleep_forever()

    async def main():
        async with network.programs(program, "old", host="old"):
            await network.run_for(5)
            async with network.programs(program, "a", host="a"):
                await network.run_for(20)
                assert network.cluster_of("a").is_ready is leaked

    network.run(main)
