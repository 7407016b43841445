"""The conformance suite catches the defects that the author of a transport is likely to write."""

import struct
import zlib
from contextlib import asynccontextmanager, suppress
from unittest import SkipTest

import pytest
import trio

from trio_gossip import Packet, Transport, TransportWrapper
from trio_gossip.testing import TransportContract
from trio_gossip.transport import abort_stream
from trio_gossip_transports import MemoryNetwork

TESTS = [name for name in dir(TransportContract) if name.startswith("test_")]
STRANGER_TESTS = [name for name in TESTS if "stranger" in name]

MAGIC = b"sum1"
HEADER = struct.Struct("!4sI")

# -- a sound wrapper: a checksum in each packet, and a greeting on each stream -----------


class GreetedStream(trio.abc.Stream):
    """An accepted stream, whose first read checks the greeting."""

    bad_greeting = trio.BrokenResourceError

    def __init__(self, inner):
        self.inner = inner
        self.greeting = b""

    async def read_greeting(self):
        while missing := len(MAGIC) - len(self.greeting):
            data = await self.inner.receive_some(missing)
            if not data:
                raise trio.BrokenResourceError("no greeting")
            self.greeting += data
        if self.greeting != MAGIC:
            raise self.bad_greeting("wrong greeting")

    async def receive_some(self, max_bytes=None):
        await self.read_greeting()
        return await self.inner.receive_some(max_bytes)

    async def send_all(self, data):
        await self.inner.send_all(data)

    async def wait_send_all_might_not_block(self):
        await self.inner.wait_send_all_might_not_block()

    async def aclose(self):
        await self.inner.aclose()


class Checksummed(TransportWrapper):
    @property
    def packet_limit(self):
        return self.inner.packet_limit - HEADER.size

    def send_packet(self, data, address, peer_name=None):
        self.inner.send_packet(HEADER.pack(MAGIC, zlib.crc32(data)) + data, address, peer_name)

    def is_valid(self, data):
        return data[: HEADER.size] == HEADER.pack(MAGIC, zlib.crc32(data[HEADER.size :]))

    def filter_packets(self, packets):
        valid = [packet for packet in packets if self.is_valid(packet.data)]
        return [Packet(data[HEADER.size :], source) for data, source in valid]

    async def dial(self, address, peer_name, connected):
        stream = await self.inner.dial(address, peer_name, connected)
        try:
            await stream.send_all(MAGIC)
        except BaseException:
            await abort_stream(stream)
            raise
        return stream

    async def accept_stream(self):
        stream, source = await self.inner.accept_stream()
        return GreetedStream(stream), source


# -- the same wrapper, with one defect each ----------------------------------------------


class RaisesOnJunk(Checksummed):
    def is_valid(self, data):
        if not super().is_valid(data):
            raise ValueError("wrong checksum")
        return True


class WaitsForTheGreeting(Checksummed):
    patience = float("inf")
    waiting = None  # survives a cancellation, so that no stream is lost

    async def accept_stream(self):
        self.waiting = self.waiting or await super().accept_stream()
        with trio.move_on_after(self.patience), suppress(trio.BrokenResourceError):
            await self.waiting[0].read_greeting()
        accepted, self.waiting = self.waiting, None
        return accepted


class WaitsASecondForTheGreeting(WaitsForTheGreeting):
    patience = 1.0


class UnpacksAShortHeader(Checksummed):
    def is_valid(self, data):
        return data.startswith(MAGIC) and HEADER.unpack_from(data)[1] == zlib.crc32(data[8:])


class DropsTheBatchWithTheJunk(Checksummed):
    def filter_packets(self, packets):
        valid = super().filter_packets(packets)
        return valid if len(valid) == len(packets) else []


class RaisesValueErrorFromAStream(Checksummed):
    async def accept_stream(self):
        stream, source = await super().accept_stream()
        stream.bad_greeting = ValueError
        return stream, source


class LeaksACancelledDial(Checksummed):
    async def dial(self, address, peer_name, connected):
        stream = await self.inner.dial(address, peer_name, connected)
        await stream.send_all(MAGIC)
        return stream


class SleepsThroughRefusals(Checksummed):
    async def receive_packets(self):
        while not (packets := await super().receive_packets()):
            pass
        return packets


class ForgetsItsOverhead(Checksummed):
    @property
    def packet_limit(self):
        return self.inner.packet_limit


class ReportsConnectedTwice(Checksummed):
    async def dial(self, address, peer_name, connected):
        stream = await super().dial(address, peer_name, connected)
        connected()
        return stream


class ReturnsViewsOfPackets(Checksummed):
    def filter_packets(self, packets):
        return [
            Packet(memoryview(data), source) for data, source in super().filter_packets(packets)
        ]


class QueuesASecondReceiver(Checksummed):
    def __init__(self, inner):
        super().__init__(inner)
        self.lock = trio.Lock()

    async def receive_packets(self):
        async with self.lock:
            return await super().receive_packets()


class ReturnsItsLiveCounters(Checksummed):
    def __init__(self, inner):
        super().__init__(inner)
        self.counters = {"sent": 0}

    def send_packet(self, data, address, peer_name=None):
        super().send_packet(data, address, peer_name)
        self.counters["sent"] += 1

    def statistics(self):
        return self.counters


class Suite(TransportContract):
    virtual_time = True
    every_name_is_an_address = True

    def __init__(self, wrap):
        self.wrap = wrap
        self.network = MemoryNetwork(latency=0.0005)

    async def open_transport(self, name):
        return self.wrap(self.network.transport(name))


def assert_broken(suite, test, rule):
    [name] = [name for name in TESTS if name.startswith(f"test_{test}")]
    with pytest.raises(AssertionError, match=f"^Broken rule: .*{rule}.*\nFound: ."):
        getattr(suite, name)()


@pytest.mark.parametrize("name", TESTS)
def test_the_sound_wrapper_passes(name):
    getattr(Suite(Checksummed), name)()


@pytest.mark.parametrize(
    ("defective", "test", "rule"),
    [
        (RaisesOnJunk, "a_strangers_datagrams", "raises nothing"),
        (WaitsForTheGreeting, "a_silent_stranger", "never waits"),
        (WaitsASecondForTheGreeting, "a_silent_stranger", "never waits"),
        (UnpacksAShortHeader, "a_strangers_datagrams", "raises nothing"),
        (DropsTheBatchWithTheJunk, "a_strangers_datagrams", "costs no other packet"),
        (RaisesValueErrorFromAStream, "a_strangers_streams", "BrokenResourceError"),
        (LeaksACancelledDial, "a_dial_cancelled_once", "no connection open"),
        (SleepsThroughRefusals, "a_refusal_wakes", "wakes receive_packets"),
        (ForgetsItsOverhead, "packets_up_to", "up to packet_limit"),
        (ReportsConnectedTwice, "a_dial_tells_once", "connected once"),
        (ReturnsViewsOfPackets, "a_packet_arrives", "the bytes that were sent"),
        (QueuesASecondReceiver, "a_second_receiver", "BusyResourceError"),
        (ReturnsItsLiveCounters, "statistics", "a snapshot"),
    ],
)
def test_a_defect_fails_the_test_of_its_rule(defective, test, rule):
    assert_broken(Suite(defective), test, rule)


# -- how the suite finds a stranger ------------------------------------------------------


@pytest.mark.parametrize(
    "wrap",
    [
        lambda inner: Checksummed(RaisesOnJunk(inner)),
        lambda inner: RaisesOnJunk(Checksummed(inner)),
    ],
    ids=["inside", "outside"],
)
def test_a_stranger_reaches_every_layer_of_a_wrapper(wrap):
    assert_broken(Suite(wrap), "a_strangers_datagrams", "raises nothing")


def test_junk_also_reaches_the_receive_call_that_does_not_wait():
    class RaisesWhenPolled(Checksummed):
        def receive_packets_nowait(self):
            return RaisesOnJunk(self.inner).receive_packets_nowait()

    assert_broken(Suite(RaisesWhenPolled), "a_strangers_datagrams", "raises nothing")


class Opaque(Transport):
    """A transport with a protocol of its own, whose network the suite cannot see."""

    def __init__(self, hidden):
        self.hidden = hidden

    @property
    def local_address(self):
        return self.hidden.local_address

    @property
    def packet_limit(self):
        return self.hidden.packet_limit

    def send_packet(self, data, address, peer_name=None):
        self.hidden.send_packet(data, address, peer_name)

    async def receive_packets(self):
        return await self.hidden.receive_packets()

    async def open_stream(self, address, peer_name=None):
        return await self.hidden.open_stream(address, peer_name)

    async def accept_stream(self):
        return await self.hidden.accept_stream()

    async def aclose(self):
        await self.hidden.aclose()


class SuiteWithStranger(Suite):
    async def open_stranger(self):
        return self.network.transport("stranger")


@pytest.mark.parametrize("name", STRANGER_TESTS)
def test_without_a_stranger_a_test_is_skipped_and_not_passed(name):
    class InNursery(Suite):
        @asynccontextmanager
        async def open_pair(self):
            async with trio.open_nursery(), super().open_pair() as pair:
                yield pair

    with pytest.raises(SkipTest, match=r"not checked: .* define open_stranger"):
        getattr(InNursery(lambda inner: Opaque(RaisesOnJunk(inner))), name)()


@pytest.mark.long
@pytest.mark.parametrize(
    ("defective", "test"),
    [
        (UnpacksAShortHeader, "a_strangers_datagrams"),
        (WaitsForTheGreeting, "a_silent_stranger"),
        (RaisesValueErrorFromAStream, "a_strangers_streams"),
    ],
)
def test_open_stranger_serves_a_transport_that_is_no_wrapper(defective, test):
    [name] = [name for name in TESTS if name.startswith(f"test_{test}")]
    getattr(SuiteWithStranger(lambda inner: Opaque(Checksummed(inner))), name)()
    assert_broken(SuiteWithStranger(lambda inner: Opaque(defective(inner))), test, "stranger")


def test_a_stranger_on_another_network_does_not_pass_for_one():
    class Elsewhere(Suite):
        async def open_stranger(self):
            return MemoryNetwork().transport("stranger")

    with pytest.raises(AssertionError, match="the stranger cannot connect to right"):
        Elsewhere(Opaque).test_a_silent_stranger_holds_up_no_other_stream()
