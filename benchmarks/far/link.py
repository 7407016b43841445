"""Two hosts in network namespaces, whose only route leads to each other through the relay."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from common.namespaces import checking_support, open_namespace, run
from common.processes import Child, Children, module_command

SERVER = "10.77.0.1"
CLIENT = "10.77.0.2"


class Traffic(NamedTuple):
    """The IP bytes that the client's host has received, and the TCP connections of both hosts."""

    received_bytes: int
    connections: int


class Pair(NamedTuple):
    """The two processes of a contender."""

    server: Child
    client: Child


class Link:
    """The relay and the processes at its ends. Create one with :func:`open_link`."""

    def __init__(self, children: Children, relay: Child, spaces: dict[str, str]) -> None:
        self.children = children
        self._relay = relay
        self._spaces = spaces

    def start(self, kind: str, **settings: object) -> Pair:
        """Start a contender's processes. The server listens, and the client sends nothing yet."""
        command = module_command("far.process", kind, json.dumps(settings))
        server = self.children.start(f"{kind} server", _inside(self._spaces[SERVER], command))
        client = self.children.start(f"{kind} client", _inside(self._spaces[CLIENT], command))
        self.children.request(server, "serve")
        self.children.request(client, "prepare")
        return Pair(server, client)

    def cut(self) -> None:
        """Drop all further packets, without an error for their sender."""
        self.children.request(self._relay, "cut")

    def restore(self) -> None:
        """End a cut."""
        self.children.request(self._relay, "restore")

    def stall_connections(self) -> None:
        """Silence the existing TCP connections for good, like a backoff that never ends."""
        self.children.request(self._relay, "stall")

    def traffic(self) -> Traffic:
        """Return the totals since the link was opened."""
        line = self.children.request(self._relay, "traffic")
        return Traffic(line["bytes"], line["connections"])


@contextmanager
def open_link(round_trip: float, megabits: float) -> Iterator[Link]:
    """Create the hosts and their link, and remove them with all their processes on exit."""
    with open_namespace() as server, open_namespace() as client, Children() as children:
        command = module_command("far.relay", str(round_trip), str(megabits))
        relay = children.start("relay", _inside(server, command))
        children.request(relay, "traffic")  # its devices exist once it responds
        run("ip", "-n", server, "link", "set", "client", "netns", client)
        _configure(server, "server", SERVER, CLIENT)
        _configure(client, "client", CLIENT, SERVER)
        yield Link(children, relay, {SERVER: server, CLIENT: client})


def check_link() -> None:
    """Check that this machine can create a link.

    Raises:
        NoNamespacesError: Root, iproute2, namespaces or TUN devices are missing.
    """
    with checking_support("ip"), open_namespace() as space:
        run("ip", "-n", space, "tuntap", "add", "trial", "mode", "tun")


def _inside(space: str, command: list[str]) -> list[str]:
    return ["ip", "netns", "exec", space, *command]


def _configure(space: str, device: str, address: str, peer: str) -> None:
    ip = ("ip", "-n", space)
    run(*ip, "link", "set", "lo", "up")
    # The long queue holds a burst while the relay waits for a core.
    run(*ip, "link", "set", device, "txqueuelen", "10000", "up")
    run(*ip, "address", "add", address, "dev", device)
    # CUBIC is the usual default. Naming it keeps the figures of different machines comparable.
    run(*ip, "route", "add", peer, "dev", device, "congctl", "cubic")
