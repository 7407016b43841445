"""What a member learns from the kernel about a connection."""

import ctypes
import socket
import struct
import sys

import pytest
import trio
from trio.testing import memory_stream_pair, wait_all_tasks_blocked

from tests.runtime.rpc.hosts import LoneHost, client_of
from tests.runtime.test_large_payloads import HERE, SECURITY
from trio_gossip import open_member
from trio_gossip._runtime.topics.tcp_status import read_tcp_status

pytestmark = [
    pytest.mark.long,
    pytest.mark.sockets,
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux's status is read"),
]

SO_ATTACH_FILTER = 26
BPF_RETURN_NOTHING = struct.pack("HBBI", 6, 0, 0, 0)


def drop_incoming_packets(sock):
    program = ctypes.create_string_buffer(BPF_RETURN_NOTHING)
    option = struct.pack("HP", 1, ctypes.addressof(program))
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
            reader = a._driver.topics.hub.publisher.readers["b"]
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
    host = LoneHost(nursery)
    peer = host.table["b"]

    async def open_stream(address, name):
        records, _ = memory_stream_pair()  # no record is ever complete
        records.transport_stream = connection
        return records

    host.transport.open_stream = open_stream
    with socket.create_server(("127.0.0.1", 0)) as listener:
        async with await trio.open_tcp_stream(*listener.getsockname()) as connection:
            with listener.accept()[0] as sender:
                client_of(host).start_call(peer, "echo", b"", lambda _: None)
                await wait_all_tasks_blocked()
                host.silences.begin("b")
                if arrived:
                    sender.sendall(arrived)
                    await connection.receive_some()
                assert bool(host.silences.stale(peer)) == is_stale
