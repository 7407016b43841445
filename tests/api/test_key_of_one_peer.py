"""A member that has missed a key fetches it, even if only one peer uses it."""

import pytest
import trio

from trio_gossip import Key, Keyring
from trio_gossip.testing import GossipNetwork

OLD, NEW = Key(b"o" * 32), Key(b"n" * 32)
OTHERS = ("a", "b", "c")
TWO_PASSES = 2 * 3.0 * (len(OTHERS) + 1)


@pytest.mark.long
@pytest.mark.parametrize(
    ("detector", "latency"), [("evidence", 0.002), ("evidence", 0.065), ("memberlist", 0.065)]
)
def test_a_probe_fetches_the_key_although_intermediaries_ack(detector, latency, gossip_seed):
    # Only a probe may open a stream to the peer. Any other stream would fetch the key by chance.
    settings = {"detector": detector, "lifelines": 0, "push_pull_interval": 1e6, "summaries": False}
    switched = Keyring([OLD, NEW])
    switched.use(NEW)

    async def main(network):
        async with (
            network.clusters(*OTHERS, keyring=Keyring([OLD, NEW]), **settings),
            network.cluster("returned", join="a", keyring=Keyring([OLD]), **settings) as returned,
        ):
            await network.run_for(10)  # so that its timeouts fit the near members only
            async with network.cluster("switched", join="a", keyring=switched, **settings):
                for name in (*OTHERS, "returned"):
                    network.set_link("switched", name, latency=latency)
                await trio.sleep(TWO_PASSES)
                counters = returned.statistics().engine.counters
                assert counters["probe_acked_indirectly"] > 0
                assert await returned.ping("switched") > 0

    network = GossipNetwork(gossip_seed)
    network.run(main, network)
