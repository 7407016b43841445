"""What a publisher learns from the kernel about a subscriber's connection."""

import ctypes
import socket
import struct
import sys

import pytest
import trio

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
