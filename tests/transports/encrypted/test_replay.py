"""Tests that replay all recorded traffic of three members and check that none is accepted."""

import random
from functools import cache

import pytest

from tests.transports.encrypted_helpers import A, B, Wire, sealer
from trio_gossip import Address
from trio_gossip_transports._encrypted.sealing.native import DATA, HELLO, RESET, WELCOME

PACKETS = 12_000


@cache
def recorded():
    """Record a run with restarts and handshakes, and keep the members in their final state."""
    wire = Wire(a=sealer(), b=sealer(), c=sealer())
    rng = random.Random(4)
    for number in range(PACKETS):
        source, target = rng.sample("abc", 2)
        wire.send(source, target, b"packet %010d" % number)
        wire.now += 0.01
        if number % 3000 == 2999:
            wire.at[Address(source, 1)] = sealer()
    assert set(wire.kinds()) == {HELLO, WELCOME, DATA, RESET}
    assert len(wire.delivered) > PACKETS - 50  # each restart loses a few packets
    return wire, list(wire.recorded)


def later():
    """Return the same members at a much later time, with a separate recording."""
    wire, _ = recorded()
    wire.now += 100_000.0
    other = Wire()
    other.at, other.now = dict(wire.at), wire.now
    return other


def play(wire, recording):
    """Replay a recording and return the number of packets accepted.

    The members' replies are delivered as on a real network.
    """
    wire.delivered.clear()
    for data, source, target in recording:
        wire.arrive(data, source, target)
        wire.now += 0.001
    return len(wire.delivered)


def to(member):
    """Return a function that redirects to ``member`` the packets sent to other members."""
    there = Address(member, 1)
    return lambda sent: [(data, source, there) for data, source, target in sent if target != there]


@pytest.mark.long
@pytest.mark.parametrize(
    "changed",
    [
        pytest.param(lambda sent: sent, id="in order"),
        pytest.param(lambda sent: random.Random(1).sample(sent, len(sent)), id="out of order"),
        pytest.param(lambda sent: sent[::-1], id="backwards"),
        pytest.param(
            lambda sent: [(each[0], Address("e", 9), each[2]) for each in sent], id="from e"
        ),
        *(pytest.param(to(member), id=f"to {member}") for member in "abc"),
    ],
)
def test_running_members_accept_no_replayed_packet(changed):
    assert play(later(), changed(recorded()[1])) == 0


@pytest.mark.long
def test_restarted_members_accept_no_replayed_packet():
    wire = Wire(a=sealer(), b=sealer(), c=sealer())
    for _ in range(2):  # on the second pass, the replayed hellos have introduced the senders
        assert play(wire, recorded()[1]) == 0


@pytest.mark.long
def test_replays_are_rejected_after_a_sender_is_forgotten_and_readmitted():
    wire = later()
    wire.send("b", "a", b"opens the session, if there is none")
    start = len(wire.recorded)
    for _ in range(500):
        wire.send("b", "a", b"new before the flood" + bytes(16))
    wire.at[A]._senders.clear()
    wire.now += 1.0
    wire.send("b", "a", b"lost, and brings a reset" + bytes(16))
    wire.now += 1.0
    wire.send("b", "a", b"again")
    assert wire.delivered[-1][1] == b"again"
    assert play(wire, wire.recorded[start:]) == 0


@pytest.mark.long
def test_replayed_welcomes_and_resets_change_no_session():
    wire = later()
    a = wire.at[A]
    for target in ("b", "nobody"):
        wire.send("a", target, b"waits for an answer")
    before = dict(a._tokens)
    assert list(before) == [B]
    for data, source, _ in recorded()[1]:
        if data[0] == WELCOME:
            assert a.open(data, Address("nobody", 1), wire.now).outgoing == []
        elif data[0] == RESET:
            wire.arrive(data, source, A)
        assert a._tokens == before
