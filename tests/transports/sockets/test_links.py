"""What a host's interfaces lead to, by the rule and on a real kernel."""

import subprocess
import sys

import pytest

from tests.hosts import hosts
from trio_gossip_transports._sockets.links import Interface, Link, link_of

DOWN = 0x2
UP = 0x42
BRIDGE = Interface(5, UP, b"bridge")
CONTAINER = Interface(9, UP, b"veth", master=5)


@pytest.mark.parametrize(
    ("interfaces", "link"),
    [
        ([Interface(2, UP)], Link.LAN),
        ([Interface(2, DOWN)], Link.NOTHING),
        ([Interface(2, 0x50, b"tun")], Link.TUNNEL),
        ([BRIDGE, CONTAINER, Interface(2, UP)], Link.GUESTS),
        ([BRIDGE, Interface(9, UP, b"tun", master=5), Interface(2, DOWN)], Link.GUESTS),
        ([BRIDGE, CONTAINER, Interface(2, DOWN, master=5)], Link.NOTHING),
        ([BRIDGE, CONTAINER, Interface(2, UP, master=5), Interface(3, DOWN)], Link.LAN),
        ([BRIDGE, Interface(7, UP, b"bond", master=5), Interface(2, UP, master=7)], Link.LAN),
        ([BRIDGE, Interface(2, UP, b"veth", master=5), Interface(3, DOWN)], Link.LAN),
        ([BRIDGE, CONTAINER], Link.LAN),
    ],
)
def test_a_bridge_has_a_link_only_through_its_uplink(interfaces, link):
    assert link_of(interfaces[0], interfaces) is link


ASK = """
import subprocess, time
from trio_gossip._model.addresses import Address
from trio_gossip_transports._sockets.advertise import has_lan, has_route

def expect(commands, lan, *routed):
    for command in commands:
        subprocess.run(["ip", *command.split()], check=True)
    deadline = time.monotonic() + 30  # the kernel passes a change of the carrier on with a delay
    while True:
        found = [host for host in ("10.9.0.2", "172.17.0.2") if has_route([host])]
        seen = has_lan(Address("0.0.0.0", 0)), *found
        if seen == (lan, *routed):
            return
        assert time.monotonic() < deadline, (commands, seen)
        time.sleep(0.02)

expect(["link add card up type veth peer name switch"], False)
docker = ["link add docker0 up type bridge", "addr add 172.17.0.1/16 dev docker0"]
guest = ["link add veth0 up master docker0 type veth peer name guest", "link set guest up"]
expect([*docker, *guest], False, "172.17.0.2")
expect(["link set switch up"], False, "172.17.0.2")
expect(["addr add 10.9.0.1/24 dev card"], True, "10.9.0.2", "172.17.0.2")
expect(["link set switch down"], False, "172.17.0.2")
assert not has_lan(Address("10.9.0.1", 0))

bridged = ["addr flush dev card", "link add br0 up type bridge", "link set card master br0"]
moved = ["addr add 10.9.0.1/24 dev br0", "link set switch up"]
expect([*bridged, *moved], True, "10.9.0.2", "172.17.0.2")
guest = ["link add veth1 up master br0 type veth peer name machine", "link set machine up"]
expect([*guest, "link set switch down"], False, "172.17.0.2")
"""


@pytest.mark.long
def test_a_running_container_does_not_hide_that_the_switch_is_off():
    with hosts(1) as [host]:
        command = [*host.prefix, sys.executable, "-c", ASK]
        result = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert result.returncode == 0, result.stderr
