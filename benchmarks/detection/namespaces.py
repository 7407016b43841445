"""A virtual network of hosts: network namespaces on a bridge, with fault injection.

Each host is a network namespace. The bridge has its own namespace too, so the machine's network is
untouched, and deleting the namespaces is the only cleanup. Packet loss and partitions are nftables
rules on the bridge. They work on kernels without netem, and they drop packets in transit, so the
sender gets no error.
"""

from __future__ import annotations

import itertools
import os
import shutil
import subprocess
from collections.abc import Iterable, Sequence
from types import TracebackType
from typing import Self

from detection.arena import Host

NETWORK = "10.77.0"
"""Prefix of a /24 that exists only inside the namespaces."""

HOSTS_MAX = 200

_network_numbers = itertools.count()


class NoNamespacesError(Exception):
    """Network namespaces are unavailable. The message gives the reason in one line."""


class Network:
    """Namespaces on one bridge, as a context manager that removes them on exit.

    Args:
        n: Number of hosts, at most ``HOSTS_MAX``.
    """

    def __init__(self, n: int) -> None:
        assert 0 < n <= HOSTS_MAX
        prefix = f"gossip{os.getpid()}-{next(_network_numbers)}"
        self._hub = f"{prefix}-hub"
        self._spaces = [f"{prefix}-{number}" for number in range(n)]
        self._made: list[str] = []
        self.hosts = [
            Host(f"{NETWORK}.{number + 1}", ("ip", "netns", "exec", space))
            for number, space in enumerate(self._spaces)
        ]

    def __enter__(self) -> Self:
        try:
            self._make()
        except BaseException:
            self._remove()
            raise
        return self

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._remove()

    def _make(self) -> None:
        for space in (self._hub, *self._spaces):
            _run("ip", "netns", "add", space)
            self._made.append(space)
        _run("ip", "-n", self._hub, "link", "add", "bridge", "type", "bridge")
        _run("ip", "-n", self._hub, "link", "set", "bridge", "up")
        for number, space in enumerate(self._spaces):
            port = f"port{number}"
            pair = ("type", "veth", "peer", "name", "eth0", "netns", space)
            _run("ip", "-n", self._hub, "link", "add", port, *pair)
            _run("ip", "-n", self._hub, "link", "set", port, "master", "bridge", "up")
            address = f"{self.hosts[number].address}/24"
            _run("ip", "-n", space, "address", "add", address, "dev", "eth0")
            for device in ("lo", "eth0"):
                _run("ip", "-n", space, "link", "set", device, "up")
        self.drop([])

    def _remove(self) -> None:
        while self._made:
            # The name disappears immediately; the namespace lasts until its last process exits.
            subprocess.run(["ip", "netns", "del", self._made.pop()], check=False)

    # -- faults -------------------------------------------------------------------------

    def drop(self, rules: Iterable[str]) -> None:
        """Replace the bridge's rules, so that it drops exactly the packets that match ``rules``."""
        lines = "".join(f"    {rule} drop\n" for rule in rules)
        chain = f"  chain forward {{\n    type filter hook forward priority 0;\n{lines}  }}\n"
        # Use one transaction, so that the old rules apply until the new rules do.
        text = "table bridge faults {}\ndelete table bridge faults\n"
        text += f"table bridge faults {{\n{chain}}}\n"
        _run("ip", "netns", "exec", self._hub, "nft", "-f", "-", text=text)

    def lose(self, share: float) -> None:
        """Drop the fraction ``share`` of all packets, in each direction."""
        self.drop([f"ether type ip numgen random mod 1000 < {round(1000 * share)}"])

    def cut_one_way(self, source: int, targets: Iterable[int]) -> None:
        """Drop all packets from host ``source`` to the hosts ``targets``."""
        listed = ", ".join(self.hosts[target].address for target in targets)
        self.drop([f"ip saddr {self.hosts[source].address} ip daddr {{ {listed} }}"])

    def split(self, group: Iterable[int]) -> None:
        """Drop all packets between the hosts ``group`` and the others."""
        listed = ", ".join(self.hosts[host].address for host in group)
        outward = f"ip saddr {{ {listed} }} ip daddr != {{ {listed} }}"
        inward = f"ip saddr != {{ {listed} }} ip daddr {{ {listed} }}"
        self.drop([outward, inward])

    def deafen(self, target: int) -> None:
        """Drop all packets to host ``target``."""
        self.drop([f"ip daddr {self.hosts[target].address}"])

    def black_out(self) -> None:
        """Drop all packets between all hosts."""
        self.drop(["ether type ip", "ether type arp"])

    def sent(self) -> tuple[int, int]:
        """Return the total frames and bytes that all hosts have sent.

        The totals include the kernels' own traffic for TCP keepalive, ARP and IPv6.
        """
        totals = [0, 0]
        for space in self._spaces:
            for at, what in enumerate(("tx_packets", "tx_bytes")):
                path = f"/sys/class/net/eth0/statistics/{what}"
                command = ["ip", "netns", "exec", space, "cat", path]
                done = subprocess.run(command, check=True, capture_output=True, timeout=30)
                totals[at] += int(done.stdout)
        return totals[0], totals[1]

    def plug(self, host: int, *, connected: bool) -> None:
        """Set a host's link up or down."""
        state = "up" if connected else "down"
        _run("ip", "-n", self._hub, "link", "set", f"port{host}", state)


def check_namespaces() -> None:
    """Check that this machine can create the namespaces and rules.

    Raises:
        NoNamespacesError: Root, a tool or kernel support is missing.
    """
    missing = [tool for tool in ("ip", "nft") if shutil.which(tool) is None]
    if os.geteuid() != 0:
        raise NoNamespacesError("it needs root")
    if missing:
        raise NoNamespacesError(f"please install {' and '.join(missing)}")
    try:
        with Network(2) as network:
            network.lose(0.5)
    except (OSError, subprocess.SubprocessError) as error:
        message = getattr(error, "stderr", "") or str(error)
        line = message.strip().splitlines()[0] if message.strip() else "no error message"
        raise NoNamespacesError(f"the kernel refused: {line}") from error


def _run(*command: str, text: str | None = None) -> None:
    subprocess.run(
        _checked(command), input=text, check=True, capture_output=True, text=True, timeout=30
    )


def _checked(command: Sequence[str]) -> list[str]:
    assert all(command), command
    return list(command)
