"""A real DHCP server and its clients, on the hosts of ``tests/hosts.py``."""

import json
import os
import subprocess
from contextlib import contextmanager

from tests.project.terminal import PATIENCE

ENV = {"PATH": os.environ["PATH"] + os.pathsep + "/usr/sbin"}

CLIENT_SCRIPT = """#!/bin/sh
case $1 in
    deconfig) ip -4 address flush dev "$interface" ;;
    bound) ip address add "$ip/$mask" broadcast + dev "$interface" ;;
esac
"""
"""This replaces udhcpc's own script, which would rewrite the machine's resolv.conf."""


@contextmanager
def dhcp_server(host, first, last):
    """Lease a range of addresses, without DNS or a default route, and without remembering any."""
    options = [
        "--no-daemon",
        "--conf-file=/dev/null",
        "--port=0",
        "--interface=eth0",
        "--leasefile-ro",
        "--no-ping",
        "--dhcp-authoritative",
        "--dhcp-option=option:router",
        "--quiet-dhcp",
        f"--dhcp-range={first},{last},1h",
    ]
    command = [*host.prefix, "dnsmasq", *options]
    with subprocess.Popen(command, env=ENV, stderr=subprocess.PIPE, text=True) as server:
        try:
            assert any("IP range" in line for line in server.stderr), "dnsmasq has not started"
            yield
        finally:
            server.kill()


def take_lease(host, folder):
    """Replace the host's address with a new lease, and return that address."""
    script = folder / "udhcpc.sh"
    script.write_text(CLIENT_SCRIPT)
    script.chmod(0o700)
    options = ["-i", "eth0", "-s", script, "-f", "-q", "-n", "-t", "20", "-T", "1"]
    subprocess.run([*host.prefix, "udhcpc", *options], env=ENV, check=True, timeout=PATIENCE)
    shown = subprocess.check_output([*host.prefix, "ip", "-json", "-4", "address", "show", "eth0"])
    (address,) = json.loads(shown)[0]["addr_info"]
    return address["local"]
