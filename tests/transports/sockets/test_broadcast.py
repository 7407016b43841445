"""Broadcasts on real sockets. They come from a loopback address, and so stay on this host."""

import shutil
import subprocess
import sys

import pytest
import trio

from trio_gossip._model.locator import NoNetworkError
from trio_gossip._model.seeds import NEXT_PORTS
from trio_gossip_transports import open_socket_transport
from trio_gossip_transports._sockets import broadcast

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="loopback has no broadcasts")


async def test_each_process_of_a_host_responds_from_its_own_port(nursery):
    def respond(query, _host):
        return b"response" if query == b"query" else None

    async with (
        await open_socket_transport("127.0.0.1", 0) as one,
        await open_socket_transport("127.0.0.1", 0) as other,
    ):
        for transport in (one, other):
            await nursery.start(transport.locator.serve_broadcasts, respond)
        with one.locator.open_broadcasts() as socket, trio.fail_after(30):
            socket.send(b"query")
            responses = {await socket.receive(), await socket.receive()}
            assert socket._sockets["127.0.0.1"].getsockname()[1] in NEXT_PORTS
        assert responses == {(b"response", one.local_address), (b"response", other.local_address)}


@pytest.mark.parametrize(
    ("hosts", "reason"), [([], "on no IPv4 network"), (["192.0.2.1"], "cannot broadcast from")]
)
async def test_a_broadcast_that_goes_nowhere_raises(monkeypatch, hosts, reason):
    monkeypatch.setattr(broadcast, "linked_ipv4_hosts", lambda: hosts)
    async with await open_socket_transport("127.0.0.1", 0) as transport:
        with transport.locator.open_broadcasts() as socket:
            socket._bound = socket._bound._replace(host="0.0.0.0")
            with pytest.raises(NoNetworkError, match=reason):
                socket.send(b"query")


@pytest.mark.long
def test_an_interface_without_a_carrier_is_no_network():
    show = "from trio_gossip_transports._sockets.advertise import *; print(linked_ipv4_hosts())"
    script = """
        ip link add lan type veth peer name far && ip link add unused type veth peer name down &&
        ip addr add 10.9.0.1/24 dev lan && ip addr add 172.17.0.1/16 dev unused &&
        for name in lo lan far unused; do ip link set $name up; done || exit 77
        until ip link show lan | grep -q 'state UP' && ip link show unused | grep -q NO-CARRIER
        do :; done
        exec "$0" -c "$1"
    """
    if not shutil.which("unshare") or subprocess.run(["unshare", "-n", "true"]).returncode:
        pytest.skip("a network namespace needs root")
    command = ["unshare", "-n", "sh", "-c", script, sys.executable, show]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60)
    if result.returncode == 77:
        pytest.skip("the interfaces cannot be created")
    assert result.stdout.strip() == "['10.9.0.1']"
