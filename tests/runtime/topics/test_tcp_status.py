"""What a member learns from the kernel about a connection."""

import ctypes
import socket
import struct
import sys

import pytest
import trio
from trio.testing import memory_stream_pair, wait_all_tasks_blocked

from tests.drivers import driver_of
from tests.runtime.scripted_cluster import ScriptedCluster
from tests.runtime.test_large_payloads import HERE, SECURITY
from trio_gossip import open_member
from trio_gossip._runtime.tcp_info import count_arrivals, read_tcp_info
from trio_gossip._runtime.topics.tcp_status import read_tcp_status
from trio_gossip.codec._services import TOPICS_CAPABILITY

pytestmark = [
    pytest.mark.long,
    pytest.mark.sockets,
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux's status is read"),
]

SO_ATTACH_FILTER = 26
BPF_LOAD_LENGTH = 0x80
BPF_JUMP_IF_GREATER = 0x25
BPF_RETURN = 0x06
DATA_SEGMENTS_IN = struct.Struct("=152x I")
SINCE_LINUX_5_4 = struct.Struct("=228x")


def drop_incoming_packets(sock, longer_than=0):
    steps = [
        (BPF_LOAD_LENGTH, 0, 0, 0),
        (BPF_JUMP_IF_GREATER, 0, 1, longer_than),
        (BPF_RETURN, 0, 0, 0),
        (BPF_RETURN, 0, 0, longer_than),
    ]
    program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    option = struct.pack("HP", len(steps), ctypes.addressof(program))
    sock.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, option)


@pytest.mark.parametrize("security", SECURITY)
async def test_the_status_is_known_until_the_connection_closes(security, tmp_path):
    options = SECURITY[security](tmp_path)
    async with (
        open_member("a", **HERE, **options("a")) as a,
        open_member("b", join=[a.local.address], **HERE, **options("b")) as b,
    ):
        with b.subscribe("t") as messages:
            a.publish("t", b"1")
            await anext(messages)
            reader = driver_of(a).features.topics.hub.publisher.readers["b"]
            assert not reader.tcp_status().is_stuck
    assert reader.tcp_status() is None


async def test_a_connection_whose_packets_are_dropped_gets_stuck():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        async with await trio.open_tcp_stream(*listener.getsockname()) as stream:
            with listener.accept()[0] as receiver, trio.fail_after(60):
                drop_incoming_packets(receiver)
                await stream.socket.send(bytes(2**22))
                while not (status := read_tcp_status(stream)).is_stuck:
                    await trio.sleep(0.1)  # the kernel has no event for this
    assert status.segments_in_flight > 0
    assert status.unsent_bytes > 0
    assert status.silent_seconds > status.round_trip > 0


@pytest.mark.parametrize(("arrived", "is_stale"), [(b"", True), (b"part", False)])
async def test_a_part_of_a_record_shows_that_a_connection_works(nursery, arrived, is_stale):
    me = await ScriptedCluster.start(nursery)
    b = me.add("b", capabilities=TOPICS_CAPABILITY)

    async def dial():
        records, _ = memory_stream_pair()  # no record is ever complete
        records.transport_stream = connection
        return records

    b.dials = [dial]
    with socket.create_server(("127.0.0.1", 0)) as listener:
        async with await trio.open_tcp_stream(*listener.getsockname()) as connection:
            with listener.accept()[0] as sender, me.cluster.subscribe("t"):
                await wait_all_tasks_blocked()
                me.driver.silences.begin("b")
                if arrived:
                    sender.sendall(arrived)
                    await connection.receive_some()
                assert bool(me.driver.silences.stale(b.member)) == is_stale


@pytest.fixture
async def ends():
    """Provide a socket that sends each write at once, and the stream that receives it."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        async with await trio.open_tcp_stream(*listener.getsockname()) as receiver:
            with listener.accept()[0] as sender:
                sender.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                yield sender, receiver


async def wait_for_segments(stream, count):
    with trio.fail_after(60):
        while read_tcp_info(stream, DATA_SEGMENTS_IN) < (count,):
            await trio.sleep(0.01)  # the kernel has no event for this


async def test_data_behind_a_lost_segment_counts_as_an_arrival(ends):
    sender, receiver = ends
    if read_tcp_info(receiver, SINCE_LINUX_5_4) is None:
        pytest.skip("this kernel does not count packets out of order")
    drop_incoming_packets(receiver, longer_than=500)
    before = count_arrivals(receiver)
    sender.send(bytes(1000), socket.MSG_EOR)  # the flag keeps the two writes in separate segments
    sender.send(b"later")
    await wait_for_segments(receiver, 1)
    assert 0 < count_arrivals(receiver) - before < 1000


async def test_the_duplicates_of_a_one_way_outage_are_no_arrivals(ends):
    sender, receiver = ends
    drop_incoming_packets(sender)
    sender.send(b"once")
    await receiver.receive_some()
    before = count_arrivals(receiver)
    (segments,) = read_tcp_info(receiver, DATA_SEGMENTS_IN)
    await wait_for_segments(receiver, segments + 1)
    assert count_arrivals(receiver) == before
