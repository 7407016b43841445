"""Tests of packet sessions: restarts, lost messages, and table bounds under floods."""

import random

import pytest

from tests.clocks import START
from tests.transports.encrypted_helpers import A, B, C, Wire, sealed, sealer, session
from trio_gossip import Address
from trio_gossip_transports._encrypted.sealing import native, receivers, senders
from trio_gossip_transports._encrypted.sealing.native import DATA, HELLO, NOTICE, RESET, WELCOME
from trio_gossip_transports._encrypted.sealing.receivers import HELLO_RETRY_SECONDS, WAITING_SECONDS

RESET_SIZED = bytes(20)
"""Content that makes a packet as long as a reset."""


def hello_with_new_boot_id():
    [(hello, _)] = sealer().seal(b"x", B, START)
    return hello


# -- normal operation ------------------------------------------------------------------


def test_packets_queue_in_order_during_a_handshake_and_the_oldest_are_dropped():
    a, b = sealer(), sealer()
    hellos = [each for n in range(10) for each in a.seal(b"%d" % n, B, START)]
    assert len(hellos) == 1
    [(welcome, _)] = b.open(hellos[0][0], A, START).outgoing
    outgoing = a.open(welcome, B, START + 0.1).outgoing
    assert [b.open(data, A, START + 0.1).packets for data, _ in outgoing] == [
        [b"%d" % n] for n in range(2, 10)
    ]
    assert a.counts["waiting_dropped"] == 2


def test_a_later_packet_resends_the_hello_after_the_retry_interval():
    a, b = sealer(), sealer()
    assert len(a.seal(b"1", B, START)) == 1
    assert a.seal(b"2", B, START + HELLO_RETRY_SECONDS / 2) == []
    [(second, _)] = a.seal(b"3", B, START + HELLO_RETRY_SECONDS)
    [(welcome, _)] = b.open(second, A, START + 1.0).outgoing
    assert len(a.open(welcome, B, START + 1.0).outgoing) == 3


def test_a_packet_that_waited_for_too_long_is_not_sent():
    a, b = sealer(), sealer()
    a.seal(b"old", B, START)
    late = START + WAITING_SECONDS + 0.1
    [(hello, _)] = a.seal(b"new", B, late)
    [(welcome, _)] = b.open(hello, A, late).outgoing
    [(data, _)] = a.open(welcome, B, late).outgoing
    assert b.open(data, A, late).packets == [b"new"]


@pytest.mark.parametrize("lost", [HELLO, WELCOME])
def test_a_lost_handshake_message_only_delays_packets(lost):
    a, b = sealer(), sealer()
    wire = Wire(a=a, b=b)
    [(hello, _)] = a.seal(b"1", B, START)
    if lost == WELCOME:
        b.open(hello, A, START)
    wire.now = START + 0.3
    wire.send("a", "b", b"2")
    assert [data for _, data in wire.delivered] == [b"1", b"2"]
    assert b.counts["senders_admitted"] == 1


def test_a_receiver_that_restarted_is_reached_again_after_its_reset():
    wire, _, _ = session()
    wire.at[B] = sealer()
    wire.now = START + 1.0
    wire.send("a", "b", RESET_SIZED)
    wire.send("a", "b", b"second")
    assert wire.delivered == [(B, b"second")]
    assert wire.kinds()[3:] == [DATA, RESET, HELLO, WELCOME, DATA]


def test_a_packet_from_a_restarted_receiver_also_renews_the_session():
    wire, _a, _ = session()
    new = wire.at[B] = sealer()
    wire.now = START + 1.0
    while new._resets.try_acquire(wire.now):
        """This matters when a flood of garbage has exhausted the receiver's reset budget."""
    wire.send("a", "b", RESET_SIZED)
    assert wire.delivered == []
    wire.send("b", "a", b"here I am")
    wire.send("a", "b", b"welcome back")
    assert [data for _, data in wire.delivered] == [b"here I am", b"welcome back"]


class MultihomedWire(Wire):
    """A network on which ``b`` listens on one address, and its datagrams come from another."""

    def arrive(self, data, source, target):
        super().arrive(data, C if source == B else source, target)


def test_a_receiver_that_answers_from_another_address_is_reached_where_it_listens():
    wire = MultihomedWire(a=sealer(), b=sealer())
    for data in (b"first", b"second"):
        wire.send("a", "b", data)
    assert wire.delivered == [(B, b"first"), (B, b"second")]
    assert wire.kinds() == [HELLO, WELCOME, DATA, DATA]


def test_a_receiver_that_answers_from_another_address_is_reached_again_after_a_restart():
    wire = MultihomedWire(a=sealer(), b=sealer())
    wire.send("a", "b", b"first")
    wire.at[B] = sealer()
    wire.now = START + 1.0
    wire.send("a", "b", RESET_SIZED)
    wire.send("a", "b", b"second")
    assert wire.delivered == [(B, b"first"), (B, b"second")]


def test_a_reset_from_a_third_member_does_not_end_the_session():
    _, a, b = session()
    misled = sealed(a, "b", RESET_SIZED)
    [(reset, _)] = sealer().open(misled, A, START + 1.0).outgoing
    assert reset[0] == RESET
    [(hello, target)] = a.open(reset, C, START + 1.0).outgoing
    assert (hello[0], target) == (HELLO, B)
    assert b.open(sealed(a, "b", b"as before"), A, START + 1.0).packets == [b"as before"]


# -- bounds -----------------------------------------------------------------------------


@pytest.mark.long
def test_a_flood_of_hellos_fills_the_table_of_newcomers_only(monkeypatch):
    monkeypatch.setattr(senders, "NEWCOMERS_MAX", 16)
    _, a, b = session()
    for number in range(200):
        assert b.open(hello_with_new_boot_id(), Address(f"h{number}", 1), START + 1.0).outgoing
    assert len(b._senders) == 17
    assert b.counts["newcomers_forgotten"] == 200 - 16
    assert b.open(sealed(a, "b", b"still known"), A, START + 1.0).packets == [b"still known"]


def test_the_sender_limit_evicts_the_least_recently_active_sender(monkeypatch):
    monkeypatch.setattr(senders, "SENDERS_MAX", 2)
    b = sealer()
    wire = Wire(a=sealer(), b=b, c=sealer(), d=sealer())
    wire.send("a", "b", b"1")
    wire.send("c", "b", b"2")
    wire.send("a", "b", b"3")  # makes c the least recently active
    wire.send("d", "b", b"4")
    assert (len(b._senders), b.counts["senders_forgotten"]) == (2, 1)
    wire.send("a", "b", b"5")
    assert len(wire.delivered) == 5
    assert b.counts["unknown_token"] == 0
    wire.send("c", "b", RESET_SIZED)
    assert b.counts["unknown_token"] == 1


@pytest.mark.parametrize("left", [("b", "also_b"), ("b",), ("also_b",)], ids="+".join)
def test_a_restarted_receiver_is_reached_again_at_each_of_its_addresses(left):
    """Both addresses share one token, and both must recover after the restart.

    An address that the receiver never sends from would otherwise stay unreachable forever.
    """
    wire = Wire(a=sealer(), b=(b := sealer()), also_b=b)
    for target in ("b", "also_b"):
        wire.send("a", target, b"first")
    wire.at = {A: wire.at[A]} | dict.fromkeys((Address(host, 1) for host in left), sealer())
    for wire.now in (START + 1.0, START + 2.0):
        for target in left:
            wire.send("a", target, RESET_SIZED)
    assert {(Address(host, 1), RESET_SIZED) for host in left} <= set(wire.delivered)


def test_the_addresses_of_one_receiver_are_bounded(monkeypatch):
    monkeypatch.setattr(receivers, "ADDRESSES_OF_TOKEN_MAX", 2)
    a, b = sealer(), sealer()
    wire = Wire(a=a, b=b, c=b, d=b)
    for target in "bcd":
        wire.send("a", target, b"x")
    assert [address.host for address in a._tokens] == ["c", "d"]
    assert a.counts["receivers_forgotten"] == 1
    wire.now = START + 1.0
    wire.send("a", "b", b"again")
    assert wire.delivered[-1] == (B, b"again")


def test_the_receiver_limit_evicts_the_least_recently_used_receiver(monkeypatch):
    monkeypatch.setattr(receivers, "RECEIVERS_MAX", 2)
    a = sealer()
    wire = Wire(a=a, b=sealer(), c=sealer(), d=sealer())
    for target in "bcbd":
        wire.send("a", target, b"x")
    assert [address.host for address in a._tokens] == ["b", "d"]
    assert len(a._receivers._addresses) == 2
    assert a.counts["receivers_forgotten"] == 1
    wire.now = START + 1.0
    wire.send("a", "c", b"again")
    assert wire.delivered[-1] == (C, b"again")


def test_pending_handshakes_with_unresponsive_addresses_are_bounded(monkeypatch):
    monkeypatch.setattr(receivers, "WAITING_ADDRESSES_MAX", 8)
    a = sealer()
    for number in range(100):
        a.seal(b"x", Address("h", number), START)
    assert len(a._receivers._waiting) == len(a._receivers._nonces) == 8
    assert a.counts["handshake_given_up"] == 92


def test_a_replayed_hello_creates_no_state_and_gets_no_response():
    b, hello = sealer(), hello_with_new_boot_id()
    assert b.open(hello, A, START).outgoing
    for number in range(1000):
        assert b.open(hello, Address("h", number), START).outgoing == []
    assert len(b._senders) == 1
    assert b.counts["replayed"] == 1000


@pytest.mark.long
def test_decryptions_and_responses_for_forged_hellos_are_rate_limited():
    b, hello = sealer(), hello_with_new_boot_id()
    rng = random.Random(1)
    responses = 0
    for number in range(6000):
        junk = hello[:5] + rng.randbytes(len(hello) - 5)
        responses += len(b.open(junk, Address("h", number), START).outgoing)
    assert len(b._senders) == 0
    assert responses <= 5
    assert b.counts["handshake_forged"] == 4000
    assert b.counts["handshake_over_rate"] == 2000
    assert b.open(hello, A, START + 1.0).outgoing  # the rate limit has recovered a second later


@pytest.mark.long
def test_a_flood_of_hellos_does_not_block_outbound_handshakes():
    a, b = sealer(), sealer()
    [(hello, _)] = a.seal(b"x", B, START)
    [(welcome, _)] = b.open(hello, A, START).outgoing
    for _ in range(5000):
        a.open(hello[:5] + bytes(len(hello) - 5), C, START)
    assert a.counts["handshake_over_rate"] > 0
    assert len(a.open(welcome, B, START).outgoing) == 1


def test_resets_and_notices_are_limited_by_rate():
    _, a, _b = session()
    data = sealed(a, "b", RESET_SIZED)
    for receiver, expected, junk in (
        (sealer(), 200, data[:5] + b"\1" * 8 + data[13:]),
        (sealer(), 5, data[:1] + b"????" + data[5:]),
    ):
        sent = sum(len(receiver.open(junk, A, START).outgoing) for _ in range(1000))
        assert sent == expected


def test_a_replayed_reset_triggers_at_most_one_hello():
    wire, a, b = session()
    b.after_fork()
    wire.now = START + 1.0
    wire.send("a", "b", RESET_SIZED)
    [reset] = [data for data, _, _ in wire.recorded if data[0] == RESET]
    outgoing = [each for _ in range(1000) for each in a.open(reset, A, START + 2.0).outgoing]
    assert len(outgoing) <= 1
    assert {data[0] for data, _ in outgoing} <= {HELLO}


# -- no traffic amplification ----------------------------------------------------------


@pytest.mark.long
def test_no_response_is_longer_than_the_datagram_that_caused_it():
    wire, a, b = session()
    recording = [data for data, _, _ in wire.recorded]
    restarted = sealer()
    other = sealer(b"9" * 16)
    labelled = sealer(label=b"x")
    rng = random.Random(2)
    samples = [*recording, sealed(a, "b", b""), sealed(a, "b", RESET_SIZED)]
    samples += [bytes((kind,)) + rng.randbytes(n) for kind in range(256) for n in range(0, 60, 3)]
    samples += [data[:size] for data in recording for size in range(len(data))]
    response_kinds = set()
    for receiver in (b, restarted, other, labelled):
        for now, data in enumerate(samples):
            outgoing = receiver.open(data, C, float(now)).outgoing
            assert sum(len(response) for response, _ in outgoing) <= len(data)
            assert len(outgoing) <= 1
            response_kinds |= {response[0] for response, _ in outgoing}
    assert response_kinds == {WELCOME, RESET, NOTICE}
    assert len(native._NOTICES) == 3
