"""Tests of link faults: as calls and context managers, nested, per direction and by any name."""

from __future__ import annotations

import itertools

import pytest
import trio

from trio_gossip import Address
from trio_gossip.testing import Fault, GossipNetwork
from trio_gossip.testing.kit.faults import EVERYWHERE, LayeredLinks
from trio_gossip_transports import MemoryNetwork
from trio_gossip_transports._memory.links import Faults


@pytest.fixture
def network(gossip_network: GossipNetwork) -> GossipNetwork:
    """Return three hosts without members, since these tests only check delivery."""
    gossip_network.ends = {name: gossip_network.transport(name) for name in "abc"}
    return gossip_network


async def arrivals(network: GossipNetwork, count: int = 1, *, seconds: float = 1) -> dict[str, int]:
    """Send ``count`` packets in each direction and return how many arrive."""
    for one, other in itertools.permutations(network.ends.values(), 2):
        for _ in range(count):
            one.send_packet(one.local_address.host.encode(), other.local_address)
    await network.run_for(seconds)
    arrived = {f"{one}{other}": 0 for one, other in itertools.permutations(network.ends, 2)}
    for host, end in network.ends.items():
        while packets := end.receive_packets_nowait():
            for data, _ in packets:
                arrived[data.decode() + host] += 1
    return arrived


async def missing(network: GossipNetwork, count: int = 1) -> str:
    """Return the directions in which no packet arrives."""
    arrived = await arrivals(network, count)
    return " ".join(direction for direction, number in sorted(arrived.items()) if not number)


async def test_a_partition_drops_packets_between_groups_until_healed(network):
    network.partition({"a"}, {"b", "c"})
    assert await missing(network) == "ab ac ba ca"
    network.heal()
    assert await missing(network) == ""
    assert network.injected == {"partition": 1, "heal": 1}


async def test_a_partition_ends_when_its_with_block_exits(network):
    with network.partitioned("a", ["b"], [Address("c", 7946)]):
        assert await missing(network) == "ab ac ba bc ca cb"
    assert await missing(network) == ""


async def test_a_cut_has_one_direction(network):
    fault = network.cut("a", "b")
    assert await missing(network) == "ab"
    fault.end()
    assert await missing(network) == ""


async def test_isolation_also_applies_to_hosts_added_later(network):
    with network.isolate("b"):
        network.ends["d"] = network.transport("d")
        assert await missing(network) == "ab ba bc bd cb db"
    assert await missing(network) == ""


async def test_overlapping_cuts_end_independently_in_any_order(network):
    first = network.partition("a", "b")
    second = network.isolate("a")
    third = network.cut("c", "b")
    first.end()
    assert await missing(network) == "ab ac ba ca cb"
    third.end()
    assert await missing(network) == "ab ac ba ca"
    second.end()
    assert await missing(network) == ""


async def test_heal_ends_cuts_of_open_blocks_but_keeps_packet_loss(network):
    network.ends["a"].send_packet(b"a", Address("b", 7946))
    with network.partitioned("a", "b"), network.lossy(1.0, source="c", target="a"):
        network.heal()
        assert await missing(network) == "ca"
        network.cut("b", "c")
    assert await missing(network) == "bc", "exiting a healed block must not end a later cut"


async def test_ending_a_fault_twice_does_not_end_another_fault(network):
    first = network.cut("a", "b")
    first.end()
    network.cut("a", "b")
    first.end()
    assert await missing(network) == "ab"
    ends = [line for line in network.trace.lines() if "end of" in line]
    assert len(ends) == 1


async def test_a_fault_ends_when_its_with_block_raises(network):
    def fail() -> None:
        with network.partitioned("a", "b"):
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        fail()
    assert await missing(network) == ""


async def blocked_streams(network: GossipNetwork) -> str:
    """Return the directions in which no stream can be opened."""
    hanging = []
    for one, other in itertools.permutations(network.ends, 2):
        with trio.move_on_after(1) as waiting:
            await network.ends[one].open_stream(network.ends[other].local_address)
        hanging += [one + other] * waiting.cancelled_caught
    return " ".join(sorted(hanging))


async def test_firewalls_block_datagrams_or_connections_and_can_be_combined(network):
    with network.firewall(target="a"):
        assert (await missing(network), await blocked_streams(network)) == ("ba ca", "ba ca")
    with network.firewall(streams=True):
        assert (await missing(network), await blocked_streams(network)) == ("ab ac ba bc ca cb", "")
        with network.firewall(datagrams=True, source="a", target="b"), network.lossy(0.0):
            assert (await missing(network), await blocked_streams(network)) == (
                "ab ac ba bc ca cb",
                "ab",
            )
    assert (await missing(network), await blocked_streams(network)) == ("", "")


async def test_a_firewall_spares_open_streams_and_delays_connects_until_it_ends(network):
    here, there = network.ends["a"], network.ends["b"]
    early = await here.open_stream(there.local_address)
    accepted, _ = await there.accept_stream()
    fault = network.firewall(target="b")
    await early.send_all(b"one way")
    assert await accepted.receive_some() == b"one way"
    await accepted.send_all(b"and back")
    assert await early.receive_some() == b"and back"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(here.open_stream, there.local_address)
        await network.run_for(5)
        assert there.statistics().streams_accepted == 1
        fault.end()
    await there.accept_stream()


async def apparent_sources(network: GossipNetwork, source: str, target: str) -> list[str]:
    """Return the apparent source hosts of a packet and a stream from ``source``."""
    network.ends[source].send_packet(b"", network.ends[target].local_address)
    [packet] = await network.ends[target].receive_packets()
    await network.ends[source].open_stream(network.ends[target].local_address)
    _, dialled = await network.ends[target].accept_stream()
    return [packet.source.host, dialled.host]


async def test_the_latest_second_address_is_the_source_and_all_addresses_receive(network):
    first = network.second_address("a", "a-today")
    with network.second_address("a", "a-tomorrow"):
        assert await apparent_sources(network, "a", "b") == ["a-tomorrow", "a-tomorrow"]
        for host in ("a", "a-today", "a-tomorrow"):
            network.ends["b"].send_packet(host.encode(), Address(host, 7946))
        assert [data for data, _ in await network.ends["a"].receive_packets()] == [
            *(b"a", b"a-today", b"a-tomorrow")
        ]
        with network.cut("b", "a"):
            network.ends["b"].send_packet(b"", Address("a-today", 7946))
        assert network.statistics().cut == 1, "a fault must apply to every address of a host"
    assert await apparent_sources(network, "a", "b") == ["a-today", "a-today"]
    first.end()
    assert await apparent_sources(network, "a", "b") == ["a", "a"]
    network.ends["b"].send_packet(b"", Address("a-today", 7946))
    await network.run_for(1)
    assert network.ends["b"].refusals_nowait() == [(Address("a-today", 7946),)]


async def test_a_packet_to_a_shared_second_address_loops_back_to_its_sender(network):
    for host in "ab":
        network.second_address(host, "bridge")
    for host in "abc":
        network.ends[host].send_packet(host.encode(), Address("bridge", 7946))
    await network.run_for(1)
    received = {host: network.ends[host].receive_packets_nowait() for host in "abc"}
    assert received == {
        "a": [(b"a", Address("a", 7946)), (b"c", Address("c", 7946))],
        "b": [(b"b", Address("b", 7946))],
        "c": [],
    }


async def test_loss_applies_to_all_links_or_by_source_target_or_direction(network):
    with network.lossy(1.0):
        assert await missing(network) == "ab ac ba bc ca cb"
    with network.lossy(1.0, source="a"):
        assert await missing(network) == "ab ac"
    with network.lossy(1.0, target="a"):
        assert await missing(network) == "ba ca"
    with network.lossy(1.0, source="a", target="b"):
        assert await missing(network) == "ab"
    assert await missing(network) == ""
    with network.lossy(0.5):
        assert all(0 < number < 50 for number in (await arrivals(network, 50)).values())


async def test_packets_can_be_duplicated_delayed_and_reordered(network):
    with network.duplicating(1.0, target="b"):
        assert await arrivals(network) == {"ab": 2, "cb": 2, "ac": 1, "ba": 1, "bc": 1, "ca": 1}
    with network.slow(0.5, source="a", target="b"), network.slow((0.2, 0.3), source="c"):
        assert (await arrivals(network, seconds=0.1))["ab"] == 0
        await arrivals(network, seconds=1)
        arrived = await arrivals(network, seconds=0.4)
        assert (arrived["ab"], arrived["ca"], arrived["cb"]) == (0, 1, 1)
    await network.run_for(1)
    await arrivals(network)
    with network.reordering(1.0, hold=5.0, source="a"):
        arrived = await arrivals(network)
        assert (arrived["ab"], arrived["ac"], arrived["ba"]) == (0, 0, 1)
    assert network.statistics().reordered == 2


async def test_the_latest_fault_overrides_earlier_faults_until_it_ends(network):
    with network.lossy(1.0), network.lossy(0.0, source="a"):
        assert await missing(network) == "ba bc ca cb"
        with network.lossy(1.0, target="b"):
            assert await missing(network) == "ab ba bc ca cb"
        assert await missing(network) == "ba bc ca cb"
    assert await missing(network) == ""


async def test_overlapping_faults_can_end_in_any_order(network):
    below = network.lossy(1.0)
    above = network.lossy(0.0)
    below.end()
    assert await missing(network) == ""
    below = network.lossy(1.0)
    above.end()
    assert await missing(network) == "ab ac ba bc ca cb"
    below.end()
    assert await missing(network) == ""


async def test_active_faults_override_link_settings(network):
    network.set_faults(loss=1.0)
    network.set_link("a", "b", loss=0.0)
    network.set_link("c", "b", loss=0.0, one_way=True)
    assert await missing(network) == "ac bc ca"
    with network.lossy(0.0):
        network.set_link("a", "b", one_way=True, loss=1.0)
        network.set_faults(latency=0.01)
        assert await missing(network) == ""
    assert await missing(network) == "ab ac bc ca"
    network.set_faults(loss=0.0)
    assert await missing(network) == "ab", "a link must keep its own settings"
    network.set_link("a", "b", latency=0.1)
    assert await missing(network) == "ab", "settings that are not named must not change"


async def test_active_faults_override_the_network_options(autojump_clock):
    network = GossipNetwork(loss=1.0)
    network.ends = {name: network.transport(name) for name in "ab"}
    with network.lossy(0.0):
        assert await missing(network) == ""
    assert await missing(network) == "ab ba"


def test_links_makes_no_redundant_calls_to_the_network() -> None:
    calls = []

    class RecordingNetwork(MemoryNetwork):
        def set_link(self, *pair, **settings):
            calls.append(pair)

        def cut(self, *pair):
            calls.append(pair)

        def mend(self, *pair):
            calls.append(pair)

    links = LayeredLinks(RecordingNetwork(), Faults())
    for name in "abc":
        links.add_host(name)
        links.add_host(name)
    fault = links.start(EVERYWHERE, {"loss": 0.5})
    links.end(fault)
    links.set_everywhere(loss=0.1)
    assert calls == [], "a network-wide fault must need no per-link calls"
    links.start([("a", "b")])
    links.start([("a", "b")])
    links.start([("a", "c")], {"loss": 0.2})
    assert calls == [("a", "b"), ("a", "c")]
    links.heal()
    assert calls == [("a", "b"), ("a", "c"), ("a", "b")]
    assert links.hosts == ["a", "b", "c"]


@pytest.mark.parametrize(
    ("act", "message"),
    [
        (
            lambda network: network.partition({"a", "b"}),
            "at least two groups, and none may be empty",
        ),
        (lambda network: network.partition("a", []), "at least two groups, and none may be empty"),
        (lambda network: network.partition("a", {"b", "a"}), "in two groups: a"),
        (lambda network: network.cut("a", "bb"), "unknown host 'bb'; known hosts: a, b, c"),
        (lambda network: network.isolate("x"), "unknown host 'x'"),
        (lambda network: network.lossy(0.5, target="x"), "unknown host 'x'"),
        (lambda network: network.lossy(1.5), "loss must be from 0 to 1, not 1.5"),
        (lambda network: network.slow(-1), "latency must be seconds"),
        (lambda network: network.set_faults(loss=2), "loss must be from 0 to 1, not 2"),
        (lambda network: network.transport("a:b"), "non-empty name without a colon"),
        (lambda network: network.second_address("a", "a:b"), "non-empty name without a colon"),
    ],
)
async def test_an_invalid_fault_gives_a_one_line_error_and_has_no_effect(network, act, message):
    with pytest.raises(ValueError, match=message) as caught:
        act(network)
    assert "\n" not in str(caught.value)
    assert network.injected == {}
    assert await missing(network) == ""


def test_an_unknown_setting_or_a_wrong_member_type_raises_type_error(network) -> None:
    with pytest.raises(
        TypeError, match="unknown link setting 'lose'; valid settings: latency, loss"
    ):
        network.set_faults(lose=0.5)
    with pytest.raises(TypeError, match="expected a member name or Cluster, not int"):
        network.isolate(1)


async def test_every_fault_is_recorded_in_the_trace(network):
    with network.lossy(0.25, source="a"), network.partitioned({"b", "a"}, "c"):
        await network.run_for(2)
    assert [line.split(maxsplit=1) for line in network.trace.lines()] == [
        ["0.000000", "fault    lossy a -> all loss=0.25"],
        ["0.000000", "fault    partition a b | c"],
        ["2.000000", "fault    end of partition a b | c"],
        ["2.000000", "fault    end of lossy a -> all loss=0.25"],
    ]


def test_faults_can_be_set_before_trio_runs_and_before_hosts_exist() -> None:
    network = GossipNetwork()
    network.set_link("a", "b", loss=1.0)
    assert isinstance(network.cut("b", "c"), Fault)

    async def main() -> None:
        network.ends = {name: network.transport(name) for name in "abc"}
        assert await missing(network) == "ab ba bc"

    network.run(main)


async def test_only_a_firewall_that_blocks_nothing_warns(gossip_network, recwarn):
    gossip_network.firewall(datagrams=True)
    gossip_network.firewall(streams=True)
    assert not recwarn
    with pytest.warns(UserWarning, match="blocks nothing") as warned:
        gossip_network.firewall(datagrams=True, streams=True)
    assert warned[0].filename == __file__
