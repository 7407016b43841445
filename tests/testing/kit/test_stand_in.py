"""Tests of the hook through which ``open_member`` reaches a simulated network."""

from trio_gossip import open_member
from trio_gossip._runtime.stand_in import TEST_NETWORK


async def test_open_member_passes_its_settings_and_touches_no_socket_or_file(gossip_network):
    TEST_NETWORK.set(lambda config, _bind: gossip_network.cluster(config.name, config=config))
    async with (
        gossip_network.cluster("a"),
        open_member("b", "127.0.0.1:0", join=["a"], tags={"x": "1"}, keyring="missing") as b,
    ):
        assert gossip_network.cluster_of("b") is b
        assert b.local.tags == {"x": "1"}
        assert b.member("a") is not None
