"""A process that carries IP packets between two TUN devices, with a delay and a limited rate.

It does the job of netem, which some kernels lack. The kernel's own TCP runs over it, with slow
start and backoff. Its arguments are the round trip in seconds and the rate in Mbit/s. It executes
the commands of ``far.link.Link`` one at a time, and ends with its standard input.
"""

from __future__ import annotations

import fcntl
import json
import os
import select
import socket
import struct
import sys
import time
from collections import deque
from typing import NamedTuple

# From linux/if_tun.h.
TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000

TCP_SYN = 0x02
MTU = 1500

BUFFER_SECONDS = 0.15
"""Backlog above which a direction drops new packets, as a router with a full buffer does."""

STEP_SECONDS = 0.0005
"""Pause after each step, so that packets are handled in batches, which saves CPU time."""


class InFlight(NamedTuple):
    arrives_at: float
    packet: bytes


class Direction:
    """One direction of the link: a tail-drop buffer, a fixed rate, and then the delay."""

    def __init__(self, source: int, target: int, delay: float, megabits: float) -> None:
        self.source = source
        self.in_flight: deque[InFlight] = deque()
        self.delivered_bytes = 0
        self._target = target
        self._delay = delay
        self._bytes_per_second = megabits * 1e6 / 8
        self._busy_until = 0.0

    def send(self, packet: bytes, now: float) -> None:
        """Queue a packet, or drop it if the buffer is full."""
        starts_at = max(now, self._busy_until)
        if starts_at - now > BUFFER_SECONDS:
            return
        self._busy_until = starts_at + len(packet) / self._bytes_per_second
        self.in_flight.append(InFlight(self._busy_until + self._delay, packet))

    def deliver(self, now: float) -> None:
        """Write the packets that have arrived to the target's device."""
        while self.in_flight and self.in_flight[0].arrives_at <= now:
            self.delivered_bytes += os.write(self._target, self.in_flight.popleft().packet)


class Relay:
    """Both directions between the devices ``server`` and ``client``, and their faults."""

    def __init__(self, round_trip: float, megabits: float) -> None:
        server = open_tun("server")
        client = open_tun("client")
        self._to_client = Direction(server, client, round_trip / 2, megabits)
        self._to_server = Direction(client, server, round_trip / 2, megabits)
        self._directions = (self._to_client, self._to_server)
        self._is_cut = False
        # Between two hosts, the pair of ports identifies a TCP connection.
        self._connections: set[frozenset[int]] = set()
        self._stalled: set[frozenset[int]] = set()

    def run(self) -> None:
        """Carry packets and execute commands, until the standard input ends."""
        inputs = [sys.stdin, self._to_client.source, self._to_server.source]
        while True:
            readable, _, _ = select.select(inputs, [], [], self._seconds_to_next_arrival())
            if sys.stdin in readable:
                line = sys.stdin.readline()
                if not line:
                    return
                self._execute(json.loads(line)["do"])
            for direction in self._directions:
                if direction.source in readable:
                    self._read(direction)
                direction.deliver(time.monotonic())
            time.sleep(STEP_SECONDS)

    def _seconds_to_next_arrival(self) -> float | None:
        queues = [direction.in_flight for direction in self._directions if direction.in_flight]
        if not queues:
            return None
        return max(0, min(queue[0].arrives_at for queue in queues) - time.monotonic())

    def _read(self, direction: Direction) -> None:
        while True:
            try:
                packet = os.read(direction.source, MTU)
            except BlockingIOError:
                return
            is_ipv4 = packet[0] >> 4 == 4
            if self._is_cut or not is_ipv4:
                continue
            if packet[9] == socket.IPPROTO_TCP:
                ports, flags = parse_tcp(packet)
                if flags & TCP_SYN:
                    self._connections.add(ports)
                    self._stalled.discard(ports)  # a new connection may reuse a port
                if ports in self._stalled:
                    continue
            direction.send(packet, time.monotonic())

    def _execute(self, command: str) -> None:
        response: dict[str, object] = {"done": command}
        match command:
            case "cut":
                self._is_cut = True
            case "restore":
                self._is_cut = False
            case "stall":
                self._stalled = set(self._connections)
            case "traffic":
                response["bytes"] = self._to_client.delivered_bytes
                response["connections"] = len(self._connections)
        print(json.dumps(response), flush=True)


def open_tun(name: str) -> int:
    """Create a TUN device in this process's namespace, and return its descriptor."""
    descriptor = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(descriptor, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI))
    return descriptor


def parse_tcp(packet: bytes) -> tuple[frozenset[int], int]:
    """Return the ports and the flags of the TCP segment in an IPv4 packet."""
    ip_header_bytes = 4 * (packet[0] & 0x0F)
    source, target, flags = struct.unpack_from("!HH9xB", packet, ip_header_bytes)
    return frozenset((source, target)), flags


if __name__ == "__main__":
    Relay(*map(float, sys.argv[1:])).run()
