"""The manual's shop in real processes, on a LAN that has only a DHCP server.

With ``-s``, the test prints how long each step has taken, and the traffic at rest.
"""

import json
import os
import queue
import signal
import subprocess
import threading
import time
from contextlib import ExitStack, contextmanager

import pytest

from tests.cli.processes import run
from tests.hosts import hosts
from tests.project.dhcp import dhcp_server, take_lease
from tests.project.files import ROOT
from tests.project.forked_program import ForkedProgram
from tests.project.terminal import PATIENCE

pytestmark = [pytest.mark.slow, pytest.mark.sockets, pytest.mark.needs("DHCP", "nftables")]

PROGRAM = ROOT / "docs/examples/shop_device.py"
NAMES = [f"till-{number}" for number in range(1, 9)]
ALL_ON = "8 on, missing: none"

COUNT_SENT = """table ip sent {
    counter everything {}
    counter broadcasts {}
    chain output {
        type filter hook output priority 0
        oifname "eth0" counter name "everything"
        oifname "eth0" fib daddr type broadcast counter name "broadcasts"
    }
}"""
LOSE_HALF_OF_THE_BROADCASTS = """table ip loss {
    counter lost {}
    chain input {
        type filter hook input priority 0
        meta pkttype broadcast udp dport != 68 numgen random mod 2 == 0 counter name "lost" drop
    }
}"""


class Shop(ExitStack):
    """A router and eight devices. Each device has a folder, which begins with only the key."""

    def __init__(self, folder, router, devices):
        super().__init__()
        self._folder = folder
        self._router = router
        self.hosts = dict(zip(NAMES, devices, strict=True))
        self._processes = {}
        self._lines = queue.SimpleQueue()
        self._rosters = {}
        assert run("keygen", "--out", str(folder / "cluster.keys")).exit_code == 0
        for name in NAMES:
            (folder / name).mkdir()
            (folder / name / "cluster.keys").touch(0o600)
            (folder / name / "cluster.keys").write_bytes((folder / "cluster.keys").read_bytes())

    def lease(self, subnet):
        """Restart the router with another subnet, and give each device a lease."""
        self._router.move(f"{subnet}.1")
        with dhcp_server(self._router, f"{subnet}.100", f"{subnet}.199"):
            for host in self.hosts.values():
                assert take_lease(host, self._folder).startswith(f"{subnet}.")

    def start(self, *names):
        for name in names:
            process = ForkedProgram(
                PROGRAM,
                "high-street",
                name,
                cwd=self._folder / name,
                prefix=self.hosts[name].prefix,
            )
            self._processes[name] = self.enter_context(process)
            reader = threading.Thread(target=self._read, args=[process])
            reader.start()
            self.callback(reader.join)
            self.callback(process.kill)

    def _read(self, process):
        for line in process.stdout:
            self._lines.put((process, line.strip()))

    def cut_power(self):
        # Without its address, a host cannot close its connections.
        for host in self.hosts.values():
            host.ip("address flush dev eth0")
        for process in self._processes.values():
            process.kill()
            process.wait()

    def wait_roster(self, line, names=NAMES):
        """Wait until this is the latest line of each of these devices."""
        deadline = time.monotonic() + PATIENCE
        while True:
            latest = {name: self._rosters.get(self._processes[name]) for name in names}
            if set(latest.values()) == {line}:
                return
            try:
                process, printed = self._lines.get(timeout=max(0, deadline - time.monotonic()))
            except queue.Empty:
                pytest.fail(f"the devices do not all print {line!r}: {latest}")
            self._rosters[process] = printed

    def stays_quiet(self, seconds):
        """Check that no device prints anything for this long."""
        with pytest.raises(queue.Empty):
            self._lines.get(timeout=seconds)

    def press_ctrl_c(self, name):
        self._processes[name].send_signal(signal.SIGINT)

    def wait_exit(self, name):
        return self._processes[name].wait()

    def command(self, name, command):
        result = run(*command.split(), "--control", name)
        assert result.exit_code == 0, result.output
        return result.stdout.strip()

    def counted(self, counter, unit="packets"):
        """Return the sum of a counter of the firewall over all devices."""
        total = 0
        for host in self.hosts.values():
            listed = subprocess.check_output([*host.prefix, "nft", "--json", "list", "counters"])
            found = [each["counter"] for each in json.loads(listed)["nftables"][1:]]
            total += sum(each[unit] for each in found if each["name"] == counter)
        return total


@pytest.fixture
def shop(tmp_path, socket_folder, monkeypatch):
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(socket_folder))
    with hosts(1 + len(NAMES)) as (router, *devices), Shop(tmp_path, router, devices) as shop:
        yield shop


@contextmanager
def timed(step):
    start = time.monotonic()
    yield
    print(f"\n{step}: {time.monotonic() - start:.2f} s, at a load of {os.getloadavg()[0]:.1f}")


def test_eight_devices_with_only_a_name_and_a_key_meet_after_each_power_cut(shop):
    shop.lease("10.9.1")
    with timed("the first start"):
        shop.start(*NAMES)
        shop.wait_roster(ALL_ON)
    shop.command("till-1", "shared set price/tea 350")
    shop.stays_quiet(5)  # the stores save a write that is not confirmed within a second

    shop.cut_power()
    shop.lease("10.9.2")
    with timed("after a power cut, with new leases"):
        shop.start(*NAMES)
        shop.wait_roster(ALL_ON)

    shop.cut_power()
    shop.lease("10.9.3")
    for host in shop.hosts.values():
        host.raise_firewall(LOSE_HALF_OF_THE_BROADCASTS)
    with timed("the same, with half of the broadcasts lost"):
        shop.start(*NAMES)
        shop.wait_roster(ALL_ON)
    assert shop.counted("lost") > 0
    assert [shop.command(name, "shared get price/tea") for name in NAMES] == ["350"] * 8


def test_a_newcomer_joins_a_running_site_which_then_stays_quiet(shop):
    *others, newcomer = NAMES
    shop.lease("10.9.1")
    shop.start(*others)
    shop.wait_roster("7 on, missing: none", others)
    with timed("a newcomer"):
        shop.start(newcomer)
        shop.wait_roster(ALL_ON)

    shop.stays_quiet(15)
    for host in shop.hosts.values():
        host.raise_firewall(COUNT_SENT)
    shop.stays_quiet(60)
    broadcasts = shop.counted("broadcasts")
    packets = shop.counted("everything")
    size = shop.counted("everything", "bytes")
    print(f"a minute at rest: {packets} IP packets, {size} bytes, {broadcasts} broadcasts")
    assert broadcasts < 40  # chance picks who asks; if all did, there would be over 60

    shop.command(newcomer, "shared set version 2")
    assert shop.wait_exit("till-1") == 0
    shop.wait_roster("7 on, missing: till-1", NAMES[1:])
    shop.press_ctrl_c(newcomer)
    assert shop.wait_exit(newcomer) == 0
