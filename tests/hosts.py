"""Separate hosts with addresses and firewalls, built from bridged network namespaces."""

import subprocess
from contextlib import contextmanager

import pytest

from tests.needs import need

FIREWALL = (
    "table inet filter { chain input { type filter hook input priority 0; policy drop;"
    ' iifname "lo" accept; ct state established,related accept; meta l4proto icmp accept; }; }'
)
"""A typical host firewall, which allows replies and blocks new inbound connections."""


class Host:
    """A network namespace that exists while its keeper process runs."""

    def __init__(self):
        keep = ["unshare", "--net", "sh", "-c", "ip link set lo up && echo here; exec cat"]
        # The keeper reads its input, so that it ends with the tests even if they are killed.
        self.keeper = subprocess.Popen(
            keep, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
        )
        self.is_ready = self.keeper.stdout.readline() == b"here\n"
        self.prefix = ["nsenter", "--target", str(self.keeper.pid), "--net"]

    def ip(self, command):
        subprocess.run([*self.prefix, "ip", *command.split()], check=True, timeout=30)

    def move(self, address):
        """Replace all addresses of the host with ``address``."""
        self.ip("address flush dev eth0")
        self.ip(f"address add {address}/24 dev eth0")

    def raise_firewall(self, rules=FIREWALL):
        need("nftables")
        run = subprocess.run(
            [*self.prefix, "nft", rules], capture_output=True, timeout=30, check=False
        )
        assert b"syntax error" not in run.stderr, run.stderr.decode()
        if run.returncode:
            pytest.skip("the kernel of this machine has no nftables")

    def close(self):
        self.keeper.kill()
        self.keeper.wait()
        self.keeper.stdin.close()
        self.keeper.stdout.close()


@contextmanager
def hosts(count, addresses=None):
    """Create hosts with one link each, optionally addressed by a pattern like
    ``"10.9.0.{}/24"``.
    """
    need("iproute2")
    made = []
    try:
        for _ in range(count + 1):
            made.append(Host())
            if not made[-1].is_ready:
                pytest.skip("needs root, to create network namespaces")
        switch, *found = made
        switch.ip("link add switch type bridge")
        switch.ip("link set switch up")
        for number, host in enumerate(found):
            peer = f"type veth peer name eth0 netns {host.keeper.pid}"
            switch.ip(f"link add port{number} {peer}")
            switch.ip(f"link set port{number} master switch up")
            host.ip("link set eth0 up")
            if addresses is not None:
                host.ip(f"address add {addresses.format(number + 1)} dev eth0")
        yield found
    finally:
        for host in made:
            host.close()
