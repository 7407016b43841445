"""Tests that we never send anything that breaks or terminates a memberlist (Go) member.

All traffic from our members is parsed directly from the wire format, without our codec.
"""

from __future__ import annotations

import pytest

from tests.testing.simulation.go_member import (
    ALIVE,
    COMPOUND,
    DEAD,
    NAMES,
    SUSPECT,
    SYNC,
    USER,
    GoMember,
)
from trio_gossip import Config, JoinError, NameTakenError, open_cluster
from trio_gossip._model.addresses import Address
from trio_gossip.codec._memberlist import MemberlistCodec
from trio_gossip.codec.messages import Alive
from trio_gossip.testing import Simulation
from trio_gossip_transports import MemoryNetwork

CODEC = MemberlistCodec("x", 300)
VERSIONS = bytes((1, 5, 2, 0, 0, 0))


def formed(seed=1, **faults):
    simulation = Simulation(seed, **faults)
    go = GoMember(simulation)
    for name in NAMES:
        simulation.start(name, wire="memberlist")
        if name != NAMES[0]:
            simulation.join(name, NAMES[0])
    assert simulation.run_until(simulation.agree, 60.0)
    return simulation, go


def encode_as_go(claim):
    """Encode an alive message as a Go member announces itself, with a 16-byte address."""
    data = CODEC.encode(claim)
    short = b"\xa4" + bytes(map(int, claim.address.host.split(".")))
    return data.replace(short, b"\xb0" + bytes(10) + b"\xff\xff" + short[1:])


@pytest.mark.history(3, quick=0)
def test_all_traffic_sent_under_faults_is_valid_for_memberlist(gossip_seed):
    simulation, go = formed(gossip_seed, loss=0.1, duplicate=0.05)
    for number in range(400):
        simulation.do(NAMES[number % 3], "broadcast", b"%d" % number)
    simulation.do(NAMES[1], "update_meta", b"x" * 512)
    simulation.crash(NAMES[4])
    simulation.pause(NAMES[3])
    simulation.run(20.0)
    simulation.resume(NAMES[3])
    simulation.start(NAMES[4], wire="memberlist", incarnation=1)
    simulation.join(NAMES[4], NAMES[0])
    simulation.run(30.0)
    simulation.leave(NAMES[5])
    simulation.run(60.0)
    assert {SUSPECT, ALIVE, DEAD, SYNC, COMPOUND, USER} <= set(go.sent_counts)
    assert all(len(addresses) == 1 for addresses in go.addresses.values())


def test_a_16_byte_address_keeps_its_encoding_in_gossip_and_push_pull():
    """A Serf agent that sees its own address in the other form starts a vote and exits."""
    simulation, go = formed()
    there = Address("10.9.9.9", 7946)
    simulation.inject(NAMES[0], encode_as_go(Alive(7, "go", there, b"", VERSIONS)), there)
    simulation.run(0.3)
    simulation.start("late", wire="memberlist")
    simulation.join("late", NAMES[2])
    simulation.run(0.5)
    assert simulation.processes["late"].engine.member("go").address == there
    assert {len(host) for host, _ in go.addresses[b"go"]} == {16}


@pytest.mark.long
def test_a_conflicting_address_for_a_live_member_is_not_gossiped():
    simulation, go = formed()
    mine = simulation.processes[NAMES[3]].address
    claim = Alive(2**31, NAMES[3], Address("10.9.9.9", 7946), b"", VERSIONS)
    simulation.inject(NAMES[0], CODEC.encode(claim), Address("10.9.9.9", 7946))
    simulation.run(30.0)
    assert len(go.addresses[NAMES[3].encode()]) == 1
    assert simulation.processes[NAMES[0]].engine.member(NAMES[3]).address == mine


@pytest.mark.long
@pytest.mark.parametrize("versions", [b"", b"\1\5\2", b"\1\5\2\0\0", bytes(6), b"\5\1\2\0\0\0"])
def test_an_alive_message_with_invalid_versions_is_not_gossiped(versions):
    simulation, go = formed()
    there = Address("10.9.9.9", 7946)
    simulation.inject(NAMES[0], CODEC.encode(Alive(7, "go", there, b"", versions)), there)
    simulation.run(5.0)
    assert b"go" not in go.addresses


@pytest.mark.long
async def test_a_joiner_with_a_taken_name_fails_without_announcing_itself(autojump_clock):
    network = MemoryNetwork()

    def opened(name, host):
        return open_cluster(Config.lan(name=name, wire="memberlist"), network.transport(host))

    async with opened("a", "10.0.0.1") as one, opened("b", "10.0.0.2") as other:
        await other.join(["10.0.0.1"])
        async with opened("b", "10.0.0.3") as twin:
            with pytest.raises(JoinError) as error:
                await twin.join(["10.0.0.1"])
            assert isinstance(error.value.exceptions[0], NameTakenError)
            assert len(twin.members()) == 1
        for cluster in (one, other):
            assert cluster.member("b").address.host == "10.0.0.2"
            assert not [each for each in cluster.statistics().engine.counters if "conflict" in each]
