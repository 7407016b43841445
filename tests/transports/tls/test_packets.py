"""Tests of how TLS connections for packets are opened, selected, closed and reopened."""

import pytest
import trio
import trio.testing

from tests.runtime.wrapping import WrappedTransport
from tests.transports.tls_helpers import at, contexts, over, pool, received, received_payloads
from trio_gossip._model.addresses import Address
from trio_gossip.transport import DialError, Packet, Refused
from trio_gossip_transports import EncryptedTransport, Key, Keyring, MemoryNetwork, TLSTransport
from trio_gossip_transports._tls.packets import link as link
from trio_gossip_transports._tls.packets import pool as packets
from trio_gossip_transports._tls.packets import table as table

pytestmark = pytest.mark.usefixtures("autojump_clock")


@pytest.mark.long
async def test_one_connection_carries_packets_both_ways(tls_group):
    a, b = tls_group.member("a"), tls_group.member("b", port=9)
    a.send_packet(b"ping", at("b", 9), "b")
    assert await received(b) == [Packet(b"ping", at("a"))]
    b.send_packet(b"ack", at("a"), "a")
    assert await received(a) == [Packet(b"ack", at("b", 9))]
    assert (pool(a).sent, pool(a).received) == (pool(b).sent, pool(b).received) == (1, 1)
    assert (pool(a).opened, pool(a).accepted) == (1, 0)
    assert (pool(b).opened, pool(b).accepted) == (0, 1)
    assert pool(a).dropped == pool(b).dropped == {}


# -- names ------------------------------------------------------------------------------


@pytest.mark.long
async def test_an_inbound_connection_carries_no_packets_for_another_member(tls_group):
    """A member claims the listening address of another member on the same host."""
    honest = tls_group.member("honest", host="host", port=1)
    liar, victim = tls_group.member("liar", host="host", port=2), tls_group.member("victim")
    stream = await liar._dial_for_packets(at("victim"), "victim")
    await stream.send_all(b"\x00\x03\x01\x00\x01" + b"\x00\x02hi")
    assert await received(victim) == [Packet(b"hi", Address("host", 1))]
    victim.send_packet(b"secret", Address("host", 1), "honest")
    assert await received(honest) == [Packet(b"secret", at("victim"))]
    assert pool(victim).opened == 1


@pytest.mark.long
async def test_a_wrong_name_at_an_address_does_not_block_packets_for_the_right_name(
    tls_group, caplog
):
    a, b = tls_group.member("a"), tls_group.member("b")
    for _ in range(20):
        a.send_packet(b"for c", at("b"), "c")
        a.send_packet(b"for b", at("b"), "b")
        assert await received_payloads(b) == [b"for b"]
        await trio.sleep(0.2)
    a.send_packet(b"for anybody", at("b"))
    assert await received_payloads(b) == [b"for anybody"]
    assert pool(a).opened == 1
    assert a.statistics().dial_faults["wrong_name"] <= 4
    assert sum(pool(a).dropped.values()) == 20
    assert set(pool(a).dropped) == {"unreachable", "resting"}
    assert "b:7946 (c) presented the certificate of another member: 'b'" in caplog.text


@pytest.mark.long
async def test_without_names_one_connection_serves_every_name(tls_group):
    a, b = (tls_group.member(name, require_name=False) for name in "ab")
    for name in ("x", "y", None):
        a.send_packet(b"1", at("b"), name)
        await received(b)
    assert pool(a).opened == 1


# -- connection selection --------------------------------------------------------------


def link_to_b(name, *names, is_accepted=False, is_open=True):
    made = link.PacketLink(at("b"), name, is_accepted=is_accepted, used=0.0, names=names)
    made.opened = 1.0 if is_open else None
    return made


def table_of(*links):
    made = table.LinkTable(lambda _: None)
    for each in links:
        made.add_dialled(each)
    return made


def test_the_newest_open_connection_is_selected():
    """The older connection may lead to a previous process whose host never closed it."""
    older, younger = link_to_b("b", "b"), link_to_b(None, "b")
    dialling = link_to_b("b", is_open=False)
    found = table_of(older, younger, dialling)
    assert found.find(at("b"), "b") is younger
    younger.retire()
    assert found.find(at("b"), "b") is older
    older.retire()
    assert found.find(at("b"), "b") is dialling
    assert found.find(at("b"), "c") is None, "a link dialled for another name must not be selected"
    assert found.find(at("b"), None) is None
    found.forget(dialling)
    assert found.find(at("b"), "b") is None
    assert found.find(at("elsewhere"), "b") is None


def test_an_inbound_connection_replaces_only_links_in_backoff_at_its_address():
    in_backoff, open_one = link_to_b("b", is_open=False), link_to_b("c", "c")
    in_backoff.back_off(5.0)
    found = table_of(in_backoff, open_one)
    inbound = link_to_b(None, "b", is_accepted=True)
    found.add_accepted(inbound)
    found.set_address(inbound, at("b"))
    assert set(found.all) == {open_one, inbound}
    for _ in range(2):
        found.forget(inbound)
        assert found.all == (open_one,)


# -- peers that are slow, gone or back ----------------------------------------------------


@pytest.mark.long
async def test_a_full_send_queue_drops_the_oldest_packets(tls_group):
    a, b = tls_group.member("a"), tls_group.member("b")
    over_limit = link.QUEUE_PACKETS_MAX + 10
    for number in range(over_limit):
        a.send_packet(b"%d" % number, at("b"), "b")
    assert await received_payloads(b, link.QUEUE_PACKETS_MAX) == [
        b"%d" % n for n in range(10, over_limit)
    ]
    assert pool(a).dropped == {"queue_full": 10}
    for number in range(link.QUEUE_PACKETS_MAX):
        a.send_packet(number.to_bytes(2, "big") * 700, at("b"), "b")
    left = over_limit - pool(a).dropped["queue_full"]  # 350 KiB; the byte limit is hit first
    assert left * 1400 <= link.QUEUE_BYTES_MAX < (left + 1) * 1400
    assert len(await received(b, left)) == left


@pytest.mark.long
async def test_connects_to_a_dead_peer_back_off_until_it_connects_itself(tls_group):
    a = tls_group.member("a")
    for _ in range(600):
        a.send_packet(b"anybody?", at("b"), "b")
        await trio.sleep(0.1)
    dials = a.statistics().inner.dials_refused
    assert 10 <= dials <= 20  # five during exponential backoff, then one every five seconds
    assert a.refusals_nowait() == [Refused(at("b"))]
    assert a.refusals_nowait() == []
    assert sum(pool(a).dropped.values()) == 600
    assert pool(a).links == 1
    b = tls_group.member("b")
    b.send_packet(b"I am back", at("a"), "a")
    assert await received(a)
    a.send_packet(b"welcome", at("b"), "b")
    assert await received_payloads(b) == [b"welcome"]
    assert (pool(a).opened, pool(a).links) == (0, 1)


async def test_a_hanging_connect_times_out(tls_group):
    a, b = tls_group.member("a"), tls_group.member("b")
    tls_group.network.cut("a", "b")
    a.send_packet(b"lost", at("b"), "b")
    await trio.sleep(packets.DIAL_SECONDS + 0.1)
    assert pool(a).dropped == {"unreachable": 1}
    tls_group.network.heal()
    await trio.sleep(packets.BACKOFF_SECONDS)
    a.send_packet(b"found", at("b"), "b")
    assert await received_payloads(b) == [b"found"]


@pytest.mark.long
async def test_a_broken_connection_is_reopened(tls_group):
    a, b = tls_group.member("a"), tls_group.member("b")
    for number in range(3):
        a.send_packet(b"%d" % number, at("b"), "b")
        assert await received(b)
        await b.aclose()
        b = tls_group.member("b")
        await trio.sleep(packets.BACKOFF_SECONDS + 0.1)
    assert pool(a).opened == 3
    assert sum(pool(a).closed.values()) == 3


# -- old and idle connections ----------------------------------------------------------


@pytest.mark.long
async def test_idle_connections_are_closed_by_the_side_that_opened_them(tls_group):
    a, b = tls_group.member("a"), tls_group.member("b")
    a.send_packet(b"1", at("b"), "b")
    assert await received(b)
    await trio.sleep(packets.IDLE_SECONDS - 1)
    assert pool(a).links == pool(b).links == 1
    await trio.sleep(2)
    assert pool(a).links == pool(b).links == 0
    assert (pool(a).closed, pool(b).closed) == ({"idle": 1}, {"ended": 1})
    a.send_packet(b"2", at("b"), "b")
    assert await received(b)


@pytest.mark.long
async def test_an_active_connection_is_replaced_only_after_its_lifetime(tls_group):
    a, b = tls_group.member("a"), tls_group.member("b")
    for number in range(int(packets.LIFE_SECONDS / 30) + 10):
        a.send_packet(b"%d" % number, at("b"), "b")
        assert await received_payloads(b) == [b"%d" % number]
        await trio.sleep(30)
    assert pool(a).opened == 2
    assert pool(a).dropped == {}


@pytest.mark.long
async def test_an_expired_connection_flushes_its_queue_and_takes_no_new_packets(
    tls_group, monkeypatch
):
    monkeypatch.setattr(packets, "LIFE_SECONDS", 2.0)
    a, b = tls_group.member("a"), tls_group.member("b")
    a.send_packet(b"first", at("b"), "b")
    assert await received(b)
    tls_group.network.cut("a", "b")
    sent = [bytes([n]) * 1000 for n in range(100)]
    for data in sent:  # more than the underlying buffers hold
        a.send_packet(data, at("b"), "b")
    await trio.sleep(3)
    tls_group.network.heal()
    assert await received_payloads(b, len(sent)) == sent
    a.send_packet(b"new", at("b"), "b")
    assert await received_payloads(b) == [b"new"]
    assert pool(a).opened == 2
    assert pool(a).dropped == {}


async def test_the_lifetime_also_applies_to_a_connection_that_is_never_idle():
    busy = link_to_b("b", "b")

    class Stream:
        async def send_all(self, data):
            await trio.sleep(1)
            if busy.serves("b"):
                busy.put(b"more")

    busy.put(b"first")
    with trio.fail_after(10):
        await busy.write(Stream(), idle=60.0, lifetime=5.0)
    assert not busy.serves("b")


@pytest.mark.long
async def test_reloaded_certificates_apply_to_packet_connections_at_once(tls_group):
    a = tls_group.member("a")
    b = TLSTransport(tls_group.network.transport("b"), *contexts("b"), packets="streams")
    async with b:
        a.send_packet(b"1", at("b"), "b")
        assert await received(b)
        await trio.sleep(packets.BACKOFF_SECONDS_MAX)  # shorter-lived connections count as broken
        b.reload(*contexts("c"))
        await trio.sleep(2)
        assert pool(a).links == pool(b).links == 0
        a.send_packet(b"2", at("b"), "b")
        await trio.sleep(1)
        assert a.statistics().dial_faults == {"wrong_name": 1}
        a.send_packet(b"3", at("b"), "c")
        assert await received_payloads(b) == [b"3"]


# -- routing of packets ----------------------------------------------------------------


@pytest.mark.long
async def test_a_packets_setting_mismatch_is_reported_on_both_sides(tls_group):
    streams = tls_group.member("a")
    async with TLSTransport(tls_group.network.transport("b"), *contexts("b")) as datagrams:
        text = "uses a different packets setting"
        with pytest.raises(DialError, match=text):
            await streams.open_stream(at("b"), "b")
        with pytest.raises(DialError, match=text):
            await datagrams.open_stream(at("a"), "a")
        streams.send_packet(b"x", at("b"), "b")
        await trio.sleep(1)
        assert streams.statistics().dial_faults == {"packets_differ": 2}
        assert streams.statistics().accept_faults == {"packets_differ": 1}
        assert datagrams.statistics().dial_faults == {"packets_differ": 1}
    with pytest.raises(ValueError, match="'datagrams' or 'streams', not 'pigeons'"):
        TLSTransport(tls_group.network.transport("c"), *contexts("c"), packets="pigeons")


class Plain(WrappedTransport):
    """An unencrypted transport with a configurable packet limit."""

    packet_limit = 1400

    def __init__(self, packet_limit=1400):
        super().__init__(MemoryNetwork().transport("a"))
        self.packet_limit = packet_limit


async def test_the_packet_limit_follows_the_inner_transport_with_a_default_and_a_cap():
    for limit, expected in ((0, 1400), (500, 500), (100_000, 65_535)):
        async with over(Plain(limit), "a") as a:
            assert a.packet_limit == expected


@pytest.mark.long
async def test_is_protected_is_true_only_if_packets_are_encrypted():
    ring = Keyring([Key.generate()])
    async with (
        TLSTransport(Plain(), *contexts("a")) as bare,
        over(Plain(), "a") as streams,
        TLSTransport(EncryptedTransport(Plain(), ring), *contexts("a")) as outside,
        EncryptedTransport(TLSTransport(Plain(), *contexts("a")), ring) as inside,
        EncryptedTransport(over(Plain(), "a"), ring, send_plain=True) as both,
        EncryptedTransport(Plain(), ring, b"", "memberlist") as other,
    ):
        assert not bare.is_protected
        assert all(each.is_protected for each in (streams, outside, inside, both, other))
        inside.accept_plain = True
        assert not inside.is_protected
        inside.accept_plain, inside.send_plain = False, True
        assert not inside.is_protected
