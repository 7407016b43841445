"""No link fault affects the traffic within a host."""

import pytest
import trio

from trio_gossip import GossipError, open_member
from trio_gossip.testing import GossipNetwork
from trio_gossip.testing.kit.hosts import LOOPBACK_SECONDS


async def worker(_name):
    async with open_member(cluster="shop"):
        await trio.sleep_forever()


async def echo(question):
    return question.payload


@pytest.mark.long
@pytest.mark.parametrize(
    "start_fault",
    [
        lambda network: network.slow(0.2),
        lambda network: network.firewall(),
        lambda network: network.set_faults(latency=0.2),
    ],
    ids=["slow", "firewall", "set_faults"],
)
async def test_a_network_wide_fault_spares_a_members_call_to_itself(gossip_network, start_fault):
    async with gossip_network.clusters("a", "b") as (a, b):
        a.answers("echo")(echo)
        start_fault(gossip_network)
        assert await a.ask("a", "echo", b"x", timeout=0.1) == b"x"
        with pytest.raises(GossipError):
            await b.ask("a", "echo", timeout=0.1)


async def test_a_host_that_is_added_to_a_slow_network_is_spared_too(autojump_clock):
    network = GossipNetwork(latency=0.2)
    network.add_host("a")
    async with network.cluster("a") as a:
        a.answers("echo")(echo)
        assert await a.ask("a", "echo", b"x", timeout=0.1) == b"x"


async def test_a_call_to_itself_takes_no_time_on_a_network_without_latency(autojump_clock):
    network = GossipNetwork(latency=0)
    async with network.cluster("a") as a:
        a.answers("echo")(echo)
        began = network.now
        await a.ask("a", "echo")
        assert network.now == began


async def test_a_further_port_keeps_the_latency_of_a_shared_host(gossip_network):
    async with (
        gossip_network.programs(worker, "a", host="10.0.0.1"),
        gossip_network.transport("10.0.0.1", 9000) as end,
    ):
        end.send_packet(b"x", end.local_address)
        await gossip_network.run_for(2 * LOOPBACK_SECONDS)
        assert end.receive_packets_nowait()
