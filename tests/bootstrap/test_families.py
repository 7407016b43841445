"""The default bind opens IPv6 only for seeds that need it, even if they resolve late."""

import socket
import subprocess
import sys
from contextlib import ExitStack

import pytest

from tests.cli.processes import PATIENCE, environment
from tests.hosts import hosts
from trio_gossip._bootstrap import ports
from trio_gossip._model.addresses import Address

V4, V6 = "192.0.2.1", "2001:db8::1"


class Sockets:
    local_address, error = Address("0.0.0.0", 7946), None

    def _add_ipv6(self):
        if self.error:
            raise self.error
        self.local_address = Address("::", 7946)


@pytest.fixture(autouse=True)
def both_families(monkeypatch):
    async def look_up_literals(host, port):
        return socket.getaddrinfo(host, port, flags=socket.AI_NUMERICHOST)

    monkeypatch.setattr(ports, "has_address", lambda _: True)
    monkeypatch.setattr(ports, "getaddrinfo", look_up_literals)


@pytest.mark.parametrize(
    ("seeds", "lookups", "host"),
    [
        (["a"], [], "0.0.0.0"),
        (["a"], [("a", V6)], "::"),
        (["a"], [("a", V6, V4)], "0.0.0.0"),
        (["a"], [("a", V4), ("a", V6)], "::"),
        (["a", "b"], [("b", V4), ("a", V6)], "0.0.0.0"),
        (["a", V4], [("a", V6)], "0.0.0.0"),
        (["dnssrv+_gossip._tcp.a"], [("pod.a", V6)], "::"),
        (["a"], [("own", V6)], "0.0.0.0"),
        (["a"], [("own", V4), ("a", V6)], "::"),
        (["own"], [("own", V6)], "::"),
    ],
)
async def test_ipv6_opens_once_no_seed_has_another_address(seeds, lookups, host):
    families, sockets = ports.Families(seeds, advertise="own:7000"), Sockets()
    assert await families.choose_host() == "0.0.0.0"
    for name, *found in lookups:
        families.follow(sockets, name, [Address(each, 7946) for each in found])
    assert sockets.local_address.host == host


async def test_seeds_that_resolve_at_the_start_decide_the_first_bind():
    assert await ports.Families([V6, "unknown", "::1:2:"], None).choose_host() == "::"


def test_a_failure_to_open_ipv6_is_logged_once_and_retried(caplog):
    families, sockets = ports.Families(["a"], None), Sockets()
    for sockets.error in (OSError("it is in use"), OSError("it is in use"), None):
        families.follow(sockets, "a", [Address(V6, 7946)])
    assert caplog.text.count("cannot listen: it is in use") == 1
    assert sockets.local_address.host == "::"


LATE_NAME = """
import socket, trio
from tests.drivers import driver_of
from trio_gossip import Keyring, open_member

class Resolver:
    hosts = []
    async def getaddrinfo(self, host, port, *more):
        if not self.hosts:
            raise socket.gaierror(socket.EAI_NONAME, "unknown")
        return [each for host in self.hosts for each in socket.getaddrinfo(host, port, *more)]

async def main():
    trio.socket.set_custom_hostname_resolver(Resolver())
    keyring = Keyring([bytes(32)])
    async with open_member(join=["seeds.example"], keyring=keyring, leave_linger=0) as member:
        print(driver_of(member).transport.local_address, flush=True)
        Resolver.hosts = ["fd00::1", "fd00::2"]
        while {each.address.host for each in member.members()} != {*Resolver.hosts}:
            await trio.sleep(0.05)
        print("joined", flush=True)
        await trio.sleep_forever()

trio.run(main)
"""


@pytest.mark.long
@pytest.mark.sockets
def test_hosts_meet_through_a_name_that_gets_its_ipv6_addresses_late():
    with hosts(2, "fd00::{}/64 nodad") as found, ExitStack() as stack:
        programs = []
        for number, host in enumerate(found):
            host.ip(f"address add 172.19.{number}.2/24 dev eth0")
            host.ip(f"route add default via 172.19.{number}.1")
            code = f"import signal; signal.alarm({PATIENCE})\n{LATE_NAME}"
            command = [*host.prefix, sys.executable, "-c", code]
            program = subprocess.Popen(command, env=environment(), stdout=subprocess.PIPE)
            programs.append(stack.enter_context(program))
            stack.callback(program.kill)
        for program in programs:
            assert program.stdout.readline() == b"0.0.0.0:7946\n"
            assert program.stdout.readline() == b"joined\n"
