"""The memory that outsiders can occupy in memberlist's format, in a process with a cap on it."""

import socket
import subprocess
import sys
from contextlib import ExitStack, suppress

import pytest
import trio

from trio_gossip._runtime.inbound import INBOUND_MAX

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(sys.platform != "linux", reason="needs /proc and all of 127.0.0.0/8"),
]

MIB = 1 << 20
BOUND = 600 * MIB
"""The figure in docs/operate/security.md."""

MEMBER = """
import resource, sys, trio
from trio_gossip import open_member
from trio_gossip_transports import Key, Keyring

def figure(name):
    with open("/proc/self/status") as status:
        return next(int(line.split()[1]) * 1024 for line in status if line.startswith(name))

async def main():
    options = {"keyring": Keyring([Key.generate()])} if sys.argv[2] == "key" else {}
    async with open_member("m", "127.0.0.1:0", wire="memberlist", **options) as member:
        before = figure("VmRSS")
        cap = figure("VmData") + int(sys.argv[1])
        resource.setrlimit(resource.RLIMIT_DATA, (cap, cap))
        print(member.local.address.port, flush=True)
        await trio.lowlevel.wait_readable(0)
        print(figure("VmHWM") - before, flush=True)

trio.run(main)
"""

ANNOUNCEMENTS = {
    "key": b"\x0a" + (20 * MIB).to_bytes(4, "big"),
    "plain": b"\x08\x81\xaaUserMsgLen\xce" + (20 * MIB).to_bytes(4, "big"),
}


async def send_until_held_back(sock, announcement, body):
    """Send all but the last byte, so that the member has to keep what it reads."""
    stream = trio.SocketStream(sock)
    with suppress(trio.BrokenResourceError, trio.TooSlowError):
        await stream.send_all(announcement)
        for start in range(0, len(body), MIB // 4):
            with trio.fail_after(2):
                await stream.send_all(body[start : start + MIB // 4])


async def flood(member, announcement):
    """Fill all of the member's slots, and return by how much its memory has grown at most."""
    port = int(member.stdout.readline())
    body = memoryview(bytes(20 * MIB - 1))
    with ExitStack() as stack:
        async with trio.open_nursery() as nursery:
            for number in range(INBOUND_MAX):
                sock = stack.enter_context(trio.socket.socket())
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 64 * 1024)
                await sock.bind((f"127.1.{number}.1", 0))  # one host would get fewer slots
                await sock.connect(("127.0.0.1", port))
                nursery.start_soon(send_until_held_back, sock, announcement, body)
        output, _ = member.communicate(b"\n", timeout=60)
    return int(output)


@pytest.mark.parametrize(("protection", "least"), [("key", 160 * MIB), ("plain", 20 * MIB)])
def test_256_connections_that_announce_20_mib_stay_within_the_bound(protection, least):
    command = [sys.executable, "-c", MEMBER, str(BOUND), protection]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as member:
        growth = trio.run(flood, member, ANNOUNCEMENTS[protection])
    assert member.returncode == 0
    assert least < growth < BOUND
