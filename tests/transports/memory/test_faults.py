"""Tests of in-memory network faults: seeded randomness, per-link settings, cuts and partitions."""

import itertools

import pytest
import trio
import trio.testing
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.clocks import late_clock
from tests.transports.memory.helpers import UNUSED_ADDRESS, drain, hosts
from trio_gossip._model.addresses import Address
from trio_gossip_transports import MemoryNetwork

pytestmark = pytest.mark.usefixtures("autojump_clock")


def run(main, *arguments):
    """Run ``main`` in virtual time, for tests that start trio more than once."""
    return trio.run(main, *arguments, clock=late_clock(autojump_threshold=0))


def trace(seed, *, noise=0):
    """Return what b receives of 200 packets on a bad link, amid ``noise`` packets from c."""

    async def main():
        chances = {"loss": 0.2, "duplicate": 0.2, "reorder": 0.2}
        network, left, right = hosts(seed=seed, latency=(0.01, 0.05), **chances)
        other = network.transport("c")
        for number in range(200):
            for _ in range(noise):
                other.send_packet(b"noise", left.local_address)
            left.send_packet(bytes([number]), right.local_address)
        seen = []
        with trio.move_on_after(1):
            while True:
                seen.append((await right.receive_packets(), trio.current_time()))
        return seen

    return run(main)


@pytest.mark.long
def test_the_same_seed_gives_the_same_trace_regardless_of_other_links():
    """Trio runs tasks in any order, so one link's faults must not depend on other links."""
    assert trace(1) == trace(1) == trace(1, noise=3)


@pytest.mark.long
def test_different_or_random_seeds_give_different_traces():
    traces = [trace(seed) for seed in (0, 1, 2, None, None)]
    assert all(one != other for one, other in itertools.combinations(traces, 2))
    assert MemoryNetwork(None).seed != MemoryNetwork(None).seed
    assert MemoryNetwork(7).seed == 7


@pytest.mark.long
async def test_combined_faults_occur_at_about_their_configured_rates():
    network, left, right = hosts(loss=0.3, duplicate=0.3, reorder=0.3, inbox_limit=10_000)
    for _ in range(5000):
        left.send_packet(b"x", right.local_address)
    found = network.statistics()
    assert 1350 < found.lost < 1650
    assert 950 < found.duplicated < 1150  # of those that were not lost
    assert 950 < found.reordered < 1150
    assert len(await drain(right)) == 5000 - found.lost + found.duplicated


async def test_duplicates_arrive_twice():
    _, left, right = hosts(duplicate=1.0)
    for number in range(10):
        left.send_packet(bytes([number]), right.local_address)
    assert sorted(await drain(right)) == sorted([bytes([number]) for number in range(10)] * 2)


async def test_a_reordered_packet_is_overtaken():
    network, left, right = hosts(hold=0.5)
    network.set_link("a", "b", reorder=1.0)
    left.send_packet(b"first", right.local_address)
    network.set_link("a", "b", reorder=0.0)
    left.send_packet(b"second", right.local_address)
    assert await drain(right, 0.4) == [b"second"]
    assert await drain(right, 0.2) == [b"first"]
    assert network.statistics().reordered == 1


async def test_raising_the_duplicate_rate_does_not_change_which_packets_are_lost():
    async def arrived(duplicate):
        _, left, right = hosts(seed=3, loss=0.5, duplicate=duplicate, latency=(0.0, 0.1))
        for number in range(100):
            left.send_packet(bytes([number]), right.local_address)
        return set(await drain(right))

    assert await arrived(0.0) == await arrived(0.9)


STEPS = ["send", "send", "send", "wait", "cut", "heal", "drain", "restart", "reborn"]


@pytest.mark.long
@given(
    seed=st.integers(0, 2**32),
    chances=st.fixed_dictionaries(dict.fromkeys(("loss", "duplicate", "reorder"), st.floats(0, 1))),
    steps=st.lists(st.sampled_from(STEPS), max_size=60),
)
@settings(max_examples=60)
def test_the_counters_add_up_after_any_sequence_of_operations(seed, chances, steps):
    async def main():
        network, left, right = hosts(seed=seed, **chances, inbox_limit=4)
        closed = []
        for step in steps:
            if step == "send":
                left.send_packet(b"x", right.local_address)
                left.send_packet(b"x", UNUSED_ADDRESS)
            elif step == "wait":
                await trio.sleep(0.0003)
            elif step == "cut":
                network.cut("a", "b")
            elif step == "heal":
                network.heal()
            elif step == "drain":
                right.receive_packets_nowait()
            elif step == "reborn":  # the sender restarts while its packets are in flight
                await left.aclose()
                closed.append(left)
                left = network.transport("a")
            else:
                await right.aclose()
                closed.append(right)
                right = network.transport("b")
        total = network.statistics()
        ends = ("delivered", "lost", "cut", "refused", "overflowed")
        assert total.sent + total.duplicated == total.queued + sum(
            getattr(total, name) for name in ends
        )
        parts = [each.statistics() for each in (left, right, *closed)]
        for name in ("sent", "duplicated", *ends):
            assert getattr(total, name) == sum(getattr(part, name) for part in parts)

    run(main)


@pytest.mark.parametrize(
    "arguments",
    [
        {"loss": -0.1},
        {"loss": 1.1},
        {"duplicate": 2.0},
        {"reorder": float("nan")},
        {"latency": -1.0},
        {"latency": (0.2, 0.1)},
        {"latency": float("inf")},
        {"hold": -1.0},
        {"packet_limit": 0},
        {"inbox_limit": 0},
    ],
    ids=str,
)
def test_faults_out_of_range_are_refused(arguments):
    with pytest.raises(ValueError, match=next(iter(arguments))):
        MemoryNetwork(**arguments)


@pytest.mark.parametrize("one_way", [False, True])
async def test_a_link_has_its_own_faults_in_both_directions_or_in_one(one_way):
    network, left, right = hosts()
    other = network.transport("c")
    network.set_link(left, right.local_address, one_way=one_way, loss=1.0)
    left.send_packet(b"lost", right.local_address)
    right.send_packet(b"back", left.local_address)
    other.send_packet(b"arrives", right.local_address)
    assert await drain(right) == [b"arrives"]
    assert await drain(left) == ([b"back"] if one_way else [])


async def test_set_faults_affects_all_links_except_those_with_overrides():
    network, left, right = hosts()
    other = network.transport("c")
    network.set_link("a", "b", duplicate=1.0)
    left.send_packet(b"1", other.local_address)
    await drain(other)
    network.set_faults(loss=1.0, latency=0.1)
    left.send_packet(b"2", right.local_address)
    left.send_packet(b"3", other.local_address)
    assert await drain(right) == [b"2", b"2"]
    assert await drain(other) == []


# -- cuts (test_streams.py covers their effect on streams) -----------------------------


async def test_a_cut_is_one_way_and_healing_does_not_deliver_dropped_packets():
    network, left, right = hosts()
    network.cut("a", "b")
    left.send_packet(b"vanishes", right.local_address)
    right.send_packet(b"arrives", left.local_address)
    assert await drain(left) == [b"arrives"]
    assert network.statistics().cut == 1
    assert left.refusals_nowait() == []
    network.heal()
    left.send_packet(b"after", right.local_address)
    assert await drain(right) == [b"after"]


async def test_a_partition_cuts_between_groups_and_not_within():
    network = MemoryNetwork()
    members = {name: network.transport(name) for name in ("a", "b", "c", "outside")}
    network.partition({"a"}, {"b", "c"})
    for one, other in itertools.permutations(members.values(), 2):
        one.send_packet(one.local_address.host.encode(), other.local_address)
    assert {name: set(await drain(each)) for name, each in members.items()} == {
        "a": {b"outside"},
        "b": {b"c", b"outside"},
        "c": {b"b", b"outside"},
        "outside": {b"a", b"b", b"c"},
    }
    assert network.statistics().cut == 4


async def test_a_partition_group_accepts_hosts_addresses_and_transports():
    network, left, right = hosts()
    network.partition(left, [right.local_address, "c"])
    network.partition("c", right.local_address)
    left.send_packet(b"x", right.local_address)
    right.send_packet(b"x", Address("c", 7946))
    assert network.statistics().cut == 2


def test_a_partition_with_one_group_or_overlapping_groups_is_rejected():
    network = MemoryNetwork()
    with pytest.raises(ValueError, match="at least two groups"):
        network.partition({"a", "b"})
    with pytest.raises(ValueError, match="in two groups: b"):
        network.partition({"a", "b"}, {"b"})


def test_a_network_can_be_cut_before_trio_runs():
    network, left, right = hosts()
    network.partition("a", "b")

    async def main():
        left.send_packet(b"x", right.local_address)
        network.heal()
        left.send_packet(b"y", right.local_address)
        assert await drain(right, 1) == [b"y"]

    run(main)


async def test_one_direction_can_be_mended_alone():
    network, left, right = hosts()
    network.mend(left, right.local_address)  # nothing is cut
    network.partition("a", "b")
    network.mend("a", "b")
    left.send_packet(b"arrives", right.local_address)
    right.send_packet(b"vanishes", left.local_address)
    assert await drain(right) == [b"arrives"]
    assert await drain(left) == []


@pytest.mark.parametrize("is_cut", [False, True], ids=["lost", "cut"])
async def test_a_refusal_lost_on_the_return_path_is_not_reported(is_cut):
    network, sender, _ = hosts()
    if is_cut:
        network.cut("nobody", "a")
    else:
        network.set_link("nobody", "a", one_way=True, loss=1.0)
    sender.send_packet(b"x", UNUSED_ADDRESS)
    await trio.sleep(1)
    assert sender.refusals_nowait() == []
    assert network.statistics().refused == 1
