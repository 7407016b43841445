"""Tests that show the limitations and check the figures of security.md and guarantees.md."""

from contextlib import asynccontextmanager, suppress

import pytest
import trio
import trio.testing

from tests.clocks import START
from tests.engine.bench import Bench
from tests.engine.exchanging import refusal_of
from tests.transports.encrypted_helpers import (
    K1,
    K3,
    A,
    B,
    C,
    Wire,
    rotated,
    sealed,
    sealer,
    sealing,
    session,
    switched,
)
from tests.transports.tls_helpers import TlsGroup, connection, hello, received
from trio_gossip import Address, Config, MessageReceived, serve_cluster
from trio_gossip.codec.messages import MessageChunk, MessageOpen
from trio_gossip_transports import Key, Keyring, MemoryNetwork
from trio_gossip_transports._encrypted.sealing.native import COUNTER_MAX
from trio_gossip_transports._encrypted.sealing.senders import BOOT_BYTES
from trio_gossip_transports._encrypted.sealing.window import WINDOW
from trio_gossip_transports._tls.packets import pool
from trio_gossip_transports._tls.packets.link import frame


async def test_without_encryption_any_peer_can_join_and_read_the_member_table(autojump_clock):
    network = MemoryNetwork()
    async with trio.open_nursery() as nursery:
        config = Config.lan(name="a", meta=b"rack 7")
        await nursery.start(serve_cluster, config, network.transport("a"))
        stranger = Config.lan(name="stranger")
        cluster = await nursery.start(serve_cluster, stranger, network.transport("z"))
        await cluster.join(["a:7946"])
        assert cluster.member("a").meta == b"rack 7"
        nursery.cancel_scope.cancel()


# -- native packets ---------------------------------------------------------------------


@pytest.mark.long
def test_delayed_packets_are_accepted_in_any_order_within_the_replay_window():
    _, a, b = session()
    late = 86_400.0 * 365
    held = [sealed(a, "b", b"%d" % number) for number in range(WINDOW + 1)]
    for number in (WINDOW - 1, 0, WINDOW, 1):  # the last is 4,095 below the highest
        assert b.open(held[number], A, late).packets == [b"%d" % number]
    # The window ends with the packet after it.
    later = sealed(a, "b", b"later")
    for _ in range(WINDOW - 1):
        sealed(a, "b", b"to somebody")
    assert b.open(sealed(a, "b", b"4,096 above it"), A, late).packets
    assert b.open(later, A, late).packets == []
    assert b.counts["replayed"] == 1


def test_an_authentic_packet_may_come_from_another_address_once():
    _, a, b = session()
    data = sealed(a, "b", b"moved")
    assert b.open(data, C, START).packets == [b"moved"]
    assert b.open(data, A, START).packets == []


def test_redirecting_a_handshake_makes_another_member_accept_the_packets():
    a, b, c = sealer(), sealer(), sealer()
    [(hello, _)] = a.seal(b"for b", B, START)
    [(welcome, _)] = c.open(hello, A, START).outgoing  # it was sent to b
    [(data, to)] = a.open(welcome, B, START).outgoing  # it came from c
    assert to == B
    assert c.open(data, A, START).packets == [b"for b"]
    assert b.open(data, A, START).packets == [], (
        "only the member that completed the handshake may accept it"
    )


def test_the_key_id_is_sent_in_the_clear_and_the_label_is_not():
    wire = Wire(a=sealer(label=b"production"), b=sealer(label=b"production"))
    wire.send("a", "b", b"one")
    wire.send("a", "b", b"two")
    datagrams = [data for data, source, _ in wire.recorded if source == A]
    assert {data[1:5] for data in datagrams} == {Key(K1).id}
    assert not any(b"production" in data for data in datagrams)


def test_the_documented_counter_boot_id_and_nonce_limits_are_correct():
    year = 365.25 * 86_400
    assert 3.4 < COUNTER_MAX / 10_000 / year < 3.6
    starts = 1 << 20
    assert starts**2 / 2 ** (8 * BOOT_BYTES + 1) == pytest.approx(1 / 33e6, rel=0.02)
    assert 24.5 < 2**32 / 2_000 / 86_400 < 25.0


# -- keys: a removed key obtains the new key (see test_transport_streams.py) -----------


@asynccontextmanager
async def dialled(ours, theirs, **options):
    """Open a stream to a member that reads it, as a cluster does, and record what it receives."""
    network, chunks = MemoryNetwork(), []

    async def read():
        with suppress(OSError, trio.BrokenResourceError, trio.ClosedResourceError):
            while True:
                stream, _ = await there.accept_stream()
                with suppress(trio.BrokenResourceError):  # the other side sees it too
                    chunks.extend([data async for data in stream])

    async with (
        sealing(network, "a", ring=ours, **options) as here,
        sealing(network, "b", ring=theirs, **options) as there,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(read)
        yield await here.open_stream(there.local_address), chunks
        nursery.cancel_scope.cancel()


async def test_a_key_holder_can_push_its_own_keys_to_a_connecting_member(autojump_clock):
    member = Keyring([K1])
    async with dialled(member, switched(K1, K3)):
        assert member.list() == (Key(K3), Key(K1))


async def test_a_stream_that_is_open_when_its_key_is_removed_stays_open(autojump_clock):
    rings = [Keyring([K1]) for _ in "ab"]
    async with dialled(*rings) as (stream, chunks):
        await stream.send_all(b"before")
        for ring in rings:
            rotated(ring)
        await stream.send_all(b"after")
        await stream.aclose()
        await trio.sleep(1)
        assert b"".join(chunks) == b"beforeafter"


async def test_the_memberlist_format_sends_no_keys_after_a_missed_rotation(autojump_clock):
    away, members = Keyring([K1]), rotated(Keyring([K1]))
    async with dialled(away, members, sealing="memberlist") as (stream, chunks):
        await stream.send_all(b"I was away")
        with pytest.raises(trio.BrokenResourceError):
            await stream.receive_some(1)
        assert chunks == []
    assert away.list() == (Key(K1),)


# -- TLS --------------------------------------------------------------------------------


@pytest.mark.long
async def test_a_packet_connection_kept_open_by_the_peer_ends_after_its_lifetime(autojump_clock):
    async with TlsGroup() as tls_group:
        b = tls_group.member("b")
        stream = await connection(tls_group, "b", "z")
        began = trio.current_time()
        await stream.send_all(hello())
        with suppress(trio.BrokenResourceError):
            while True:
                await stream.send_all(frame(b"still here"))
                await received(b)
                await trio.sleep(20)
        life = pool.LIFE_SECONDS + pool.GRACE_SECONDS
        assert life - 1 < trio.current_time() - began < life + 21


@pytest.mark.parametrize("sender", ["b", "z"])
def test_a_stream_message_is_accepted_only_if_the_certificate_names_its_sender(sender):
    bench = Bench()
    bench.know("b", "z")
    exchange = bench.engine.new_exchange()
    where = Address("h-z", 40_000)
    bench.handle_outputs(bench.engine.exchange_accepted(exchange, where, ("z",), now=bench.now))
    bench.frames(exchange, MessageOpen(sender, "me", 2), MessageChunk(b"hi"))
    if sender == "b":
        assert refusal_of(bench, exchange).text == "your certificate does not name b"
    messages = [event for event in bench.events if isinstance(event, MessageReceived)]
    assert [message.sender for message in messages] == (["z"] if sender == "z" else [])
