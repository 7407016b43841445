"""A virtual network of hosts: network namespaces on a bridge, with fault injection.

Each host is a network namespace. The bridge has its own namespace too, so the machine's network is
untouched, and deleting the namespaces is the only cleanup. Packet loss and partitions are nftables
rules on the bridge. They work on kernels without netem, and they drop packets in transit, so the
sender gets no error.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterable
from contextlib import ExitStack
from types import TracebackType
from typing import Self

from common.namespaces import checking_support, open_namespace, run

from detection.arena import Host

NETWORK = "10.77.0"
"""Prefix of a /24 that exists only inside the namespaces."""

HOSTS_MAX = 200


class Network:
    """Namespaces on one bridge, as a context manager that removes them on exit.

    Args:
        n: Number of hosts, at most ``HOSTS_MAX``.
    """

    def __init__(self, n: int) -> None:
        assert 0 < n <= HOSTS_MAX
        self._size = n
        self._hub = ""
        self._spaces: list[str] = []
        self._made = ExitStack()
        self.hosts: list[Host] = []

    def __enter__(self) -> Self:
        try:
            self._make()
        except BaseException:
            self._made.close()
            raise
        return self

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._made.close()

    def _make(self) -> None:
        self._hub = self._made.enter_context(open_namespace())
        for number in range(self._size):
            space = self._made.enter_context(open_namespace())
            self._spaces.append(space)
            self.hosts.append(Host(f"{NETWORK}.{number + 1}", ("ip", "netns", "exec", space)))
        run("ip", "-n", self._hub, "link", "add", "bridge", "type", "bridge")
        run("ip", "-n", self._hub, "link", "set", "bridge", "up")
        for number, space in enumerate(self._spaces):
            port = f"port{number}"
            pair = ("type", "veth", "peer", "name", "eth0", "netns", space)
            run("ip", "-n", self._hub, "link", "add", port, *pair)
            run("ip", "-n", self._hub, "link", "set", port, "master", "bridge", "up")
            address = f"{self.hosts[number].address}/24"
            run("ip", "-n", space, "address", "add", address, "dev", "eth0")
            for device in ("lo", "eth0"):
                run("ip", "-n", space, "link", "set", device, "up")
        self.drop([])

    # -- faults -------------------------------------------------------------------------

    def drop(self, rules: Iterable[str]) -> None:
        """Replace the bridge's rules, so that it drops exactly the packets that match ``rules``."""
        lines = "".join(f"    {rule} drop\n" for rule in rules)
        chain = f"  chain forward {{\n    type filter hook forward priority 0;\n{lines}  }}\n"
        # Use one transaction, so that the old rules apply until the new rules do.
        text = "table bridge faults {}\ndelete table bridge faults\n"
        text += f"table bridge faults {{\n{chain}}}\n"
        run("ip", "netns", "exec", self._hub, "nft", "-f", "-", text=text)

    def split(self, group: Iterable[int]) -> None:
        """Drop all packets between the hosts ``group`` and the others."""
        listed = ", ".join(self.hosts[host].address for host in group)
        outward = f"ip saddr {{ {listed} }} ip daddr != {{ {listed} }}"
        inward = f"ip saddr != {{ {listed} }} ip daddr {{ {listed} }}"
        self.drop([outward, inward])

    def black_out(self) -> None:
        """Drop all packets between all hosts."""
        self.drop(["ether type ip", "ether type arp"])

    def sent(self) -> tuple[int, int]:
        """Return the total frames and bytes that all hosts have sent.

        The totals include the kernels' own traffic for TCP keepalive, ARP and IPv6.
        """
        totals = {"tx_packets": 0, "tx_bytes": 0}
        for space in self._spaces:
            for what in totals:
                path = f"/sys/class/net/eth0/statistics/{what}"
                command = ["ip", "netns", "exec", space, "cat", path]
                done = subprocess.run(command, check=True, capture_output=True, timeout=30)
                totals[what] += int(done.stdout)
        return totals["tx_packets"], totals["tx_bytes"]

    def plug(self, host: int, *, connected: bool) -> None:
        """Set a host's link up or down."""
        state = "up" if connected else "down"
        run("ip", "-n", self._hub, "link", "set", f"port{host}", state)


def check_namespaces() -> None:
    """Check that this machine can create the namespaces and rules.

    Raises:
        NoNamespacesError: Root, a tool or kernel support is missing.
    """
    with checking_support("ip", "nft"), Network(2) as network:
        network.black_out()
