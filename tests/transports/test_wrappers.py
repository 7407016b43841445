"""Tests that every wrapper forwards refusals to receivers, and of the example wrapper."""

import errno

import pytest
import trio
import trio.testing

from tests.transports.encrypted_helpers import K1
from tests.transports.example_wrapper import BlocklistTransport
from tests.transports.tls_helpers import named, over
from trio_gossip._model.addresses import Address
from trio_gossip.testing.kit.wire import Wire
from trio_gossip.testing.trace import Trace
from trio_gossip.transport import Refused
from trio_gossip_transports import EncryptedTransport, Keyring, MemoryNetwork, TLSTransport


def sealed(inner):
    return EncryptedTransport(inner, Keyring([K1]), b"test")


WRAPPERS = {
    "bare": lambda inner: inner,
    "example wrapper": lambda inner: BlocklistTransport(inner, {"x"}),
    "sealed": sealed,
    "TLS": lambda inner: TLSTransport(inner, *named("a")),
    "TLS with packets in streams": lambda inner: over(inner, "a"),
    "sealed over TLS": lambda inner: sealed(TLSTransport(inner, *named("a"))),
    "test kit wire": lambda inner: Wire("a", inner, Trace()),
}


@pytest.mark.parametrize("wrapper", WRAPPERS)
async def test_a_refusal_wakes_the_receiver_once(wrapper, autojump_clock):
    closed_port = Address("b", 7946)
    async with WRAPPERS[wrapper](MemoryNetwork().transport("a")) as transport:
        batches = []

        async def receive():
            batches.append(await transport.receive_packets())

        with trio.fail_after(5):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(receive)
                await trio.testing.wait_all_tasks_blocked()
                transport.send_packet(b"anybody?", closed_port, "b")
        assert batches == [[]]
        with trio.move_on_after(0.05) as scope:
            await transport.receive_packets()
        assert scope.cancelled_caught
        assert transport.refusals_nowait() == [Refused(closed_port)]


async def test_the_example_wrapper_drops_traffic_to_and_from_a_blocked_host(autojump_clock):
    network = MemoryNetwork()
    bad, good = network.transport("bad"), network.transport("good")
    ours = BlocklistTransport(network.transport("ours"), {"bad"})
    for peer in (bad, good):
        peer.send_packet(peer.local_address.host.encode(), ours.local_address)
        ours.send_packet(b"hello", peer.local_address)
    assert [packet.data for packet in await ours.receive_packets()] == [b"good"]
    await trio.sleep(1)
    assert bad.receive_packets_nowait() == []
    assert len(good.receive_packets_nowait()) == 1
    await bad.open_stream(ours.local_address)
    await good.open_stream(ours.local_address)
    _, source = await ours.accept_stream()
    assert source.host == "good"
    with pytest.raises(OSError) as caught:
        await ours.open_stream(bad.local_address)
    assert caught.value.errno == errno.EHOSTUNREACH
    assert ours.dropped == 3
