"""Tests that ``TransportWrapper`` delegates everything, and that no traffic passes an override."""

import inspect
from unittest.mock import create_autospec, sentinel

import pytest
import trio
import trio.testing

from tests.transports.encrypted_helpers import K1
from tests.transports.example_wrapper import BlocklistTransport
from tests.transports.tls_helpers import named
from trio_gossip import Address, Packet, Transport, TransportWrapper
from trio_gossip.transport import DRAIN_BATCHES_MAX, Refused, nothing
from trio_gossip_transports import EncryptedTransport, Keyring, MemoryNetwork, TLSTransport

MEMBERS = [name for name in dir(Transport) if not name.startswith("_")]
GOOD = Packet(b"\x81good", Address("good", 7946))  # starts as plain packets do
BAD = Packet(b"\x81bad", Address("bad", 7946))
REFUSAL = Refused(Address("gone", 7946))


@pytest.mark.long
@pytest.mark.parametrize("name", MEMBERS)
async def test_every_member_of_transport_is_delegated(name):
    assert name in vars(TransportWrapper), f"TransportWrapper must delegate {name}"
    inner = create_autospec(Transport, instance=True)
    wrapper = TransportWrapper(inner)
    if isinstance(getattr(Transport, name), property):
        assert getattr(wrapper, name) is getattr(inner, name)
        return
    signature = inspect.signature(getattr(Transport, name))
    assert inspect.signature(getattr(TransportWrapper, name)) == signature
    arguments = {each: getattr(sentinel, each) for each in signature.parameters if each != "self"}
    result = getattr(wrapper, name)(**arguments)
    if inspect.isawaitable(result):
        result = await result
    if name == "open_stream":
        name = "dial"
        arguments["connected"] = nothing
    getattr(inner, name).assert_called_once_with(**arguments)
    if signature.return_annotation != "None" and name != "aclose":
        assert result is getattr(inner, name).return_value


class Scripted(TransportWrapper):
    """A transport with prepared batches, which signals no refusal that comes with one."""

    def __init__(self, batches, refusals=()):
        super().__init__(MemoryNetwork().transport("ours"))
        self.batches = list(batches)
        self.refusals = list(refusals)

    async def receive_packets(self):
        await trio.lowlevel.checkpoint()
        if not self.batches:
            await trio.sleep_forever()
        return self.receive_packets_nowait()

    def receive_packets_nowait(self):
        return self.batches.pop(0) if self.batches else []

    def refusals_nowait(self):
        refusals, self.refusals = self.refusals, []
        return refusals


async def next_batch(transport):
    """Return the next batch, or None if the transport keeps waiting."""
    with trio.move_on_after(1):
        return await transport.receive_packets()
    return None


async def test_both_ways_to_receive_read_past_batches_that_are_dropped(autojump_clock):
    ours = BlocklistTransport(Scripted([[BAD], [BAD], [BAD, GOOD]] * 2 + [[BAD]]), {"bad"})
    assert ours.receive_packets_nowait() == [GOOD]
    assert await next_batch(ours) == [GOOD]
    assert await next_batch(ours) is None
    assert ours.dropped == 7


async def test_a_flood_of_dropped_batches_ends_a_poll_and_loses_nothing(autojump_clock):
    ours = BlocklistTransport(Scripted([[BAD]] * 100 + [[GOOD]]), {"bad"})
    assert ours.receive_packets_nowait() == []
    assert ours.dropped == DRAIN_BATCHES_MAX
    assert await next_batch(ours) == [GOOD]


async def test_an_empty_batch_is_passed_on_and_never_filtered(autojump_clock):
    class Unused(TransportWrapper):
        def filter_packets(self, packets):
            raise AssertionError(packets)

    ours = Unused(Scripted([[]]))
    assert await next_batch(ours) == []
    assert ours.receive_packets_nowait() == []


async def test_a_refusal_that_comes_with_a_dropped_batch_wakes_the_receiver_once(autojump_clock):
    inner = Scripted([[BAD]], [REFUSAL])
    ours = BlocklistTransport(inner, {"bad"})
    assert await next_batch(ours) == []
    later = Refused(Address("later", 7946))
    inner.batches.append([BAD])
    inner.refusals.append(later)
    assert await next_batch(ours) is None
    assert ours.refusals_nowait() == [REFUSAL, later]
    assert ours.refusals_nowait() == []


async def test_one_override_covers_both_ways_to_dial(autojump_clock):
    network = MemoryNetwork()
    bad, good = network.transport("bad"), network.transport("good")
    ours = BlocklistTransport(network.transport("ours"), {"bad"})
    connected = []
    with pytest.raises(OSError, match="blocked"):
        await ours.open_stream(bad.local_address)
    with pytest.raises(OSError, match="blocked"):
        await ours.dial(bad.local_address, None, lambda: connected.append("bad"))
    await ours.dial(good.local_address, None, lambda: connected.append("good"))
    assert connected == ["good"]


async def test_a_closed_wrapper_refuses_even_the_traffic_that_it_would_block():
    ours = BlocklistTransport(MemoryNetwork().transport("ours"), {"bad"})
    await trio.aclose_forcefully(ours)
    with pytest.raises(trio.ClosedResourceError):
        ours.send_packet(b"x", BAD.source)
    with pytest.raises(trio.ClosedResourceError):
        await ours.open_stream(BAD.source)


@pytest.mark.parametrize(
    ("name", "advice"),
    [
        ("open_stream", "dial"),
        ("receive_packets", "filter_packets"),
        ("receive_packets_nowait", "filter_packets"),
    ],
)
def test_an_override_that_traffic_would_pass_by_is_an_error(name, advice):
    with pytest.raises(TypeError, match=f"Leaky overrides .*; override {advice},"):
        type("Leaky", (TransportWrapper,), {name: lambda self: None})
    for released in (EncryptedTransport, TLSTransport):  # their subclasses keep working
        type("Counting", (released,), {name: lambda self: None})


@pytest.mark.parametrize("base", [EncryptedTransport, TLSTransport])
async def test_a_subclass_of_our_wrappers_can_filter_too(base, autojump_clock):
    class Filtering(base):
        def filter_packets(self, packets):
            return [packet for packet in super().filter_packets(packets) if packet != BAD]

    inner = Scripted([[BAD, GOOD]] * 2)
    if base is TLSTransport:
        ours = Filtering(inner, *named("a"))
    else:
        ours = Filtering(inner, Keyring([K1]), accept_plain=True)
    async with ours:
        assert ours.receive_packets_nowait() == [GOOD]
        assert await next_batch(ours) == [GOOD]
