"""``Cluster.round_trip`` with each detector and on each wire, in virtual time."""

import pytest

from trio_gossip.testing import GossipNetwork

pytestmark = pytest.mark.long

LIFEGUARD = [{"detector": "memberlist"}, {"wire": "memberlist"}, {"wire": "serf"}]


def measure(latency, options):
    async def main():
        async with network.clusters("a", "b", **options) as (a, b):
            await network.run_for(20)
            return a.round_trip("b"), b.round_trip("a"), a.round_trip("nobody")

    network = GossipNetwork(0, latency=latency)
    return network.run(main)


@pytest.mark.parametrize("options", [{}, *LIFEGUARD], ids=str)
def test_the_round_trip_to_each_peer_is_measured(options):
    expected = pytest.approx(0.02, rel=0.25)
    assert measure(0.01, options) == (expected, expected, None)


def test_a_setting_that_memberlists_detector_ignores_does_not_cap_the_round_trip():
    """These acks arrive after both ``probe_timeout`` and ``rto_ceil``."""
    expected = pytest.approx(0.7, rel=0.1)
    assert measure(0.35, {"wire": "memberlist"}) == (expected, expected, None)


async def test_an_ack_by_another_path_is_no_round_trip(gossip_network):
    async with gossip_network.clusters("a", "b", "c", wire="memberlist") as (a, _, _):
        await gossip_network.run_for(20)
        with gossip_network.firewall(source="a", target="b"):
            await gossip_network.run_for(1)
            before = a.round_trip("b")
            await gossip_network.run_for(20)
            assert a.statistics().engine.counters["probe_acked_indirectly"]
            assert before is not None
            assert a.round_trip("b") == before
