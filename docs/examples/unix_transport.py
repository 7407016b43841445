"""A transport over Unix sockets, for members that share a folder."""

import errno
import os
import socket
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.parse import quote, unquote

import trio

from trio_gossip import Address, Packet, Transport

PORT = 7946  # an address needs a port, and a seed without one means this port


async def open_unix_transport(path: str | Path) -> "UnixTransport":
    """Open a transport. For ``/run/shop/a``, the others in ``/run/shop`` reach it as ``a``."""
    await trio.lowlevel.checkpoint()
    return UnixTransport(Path(path).parent, Address(Path(path).name, PORT))


class UnixTransport(Transport):
    """Two sockets in a folder: ``HOST:PORT.packets`` and ``HOST:PORT.streams``."""

    def __init__(self, folder: Path, address: Address) -> None:
        self._folder = folder
        self._address = address
        self._remove_stale_files()
        with ExitStack() as stack:  # undoes the first steps if a later one fails
            self._packets = self._bind(stack, socket.SOCK_DGRAM, "packets")
            self._listener = self._bind(stack, socket.SOCK_STREAM, "streams")
            self._listener.listen(128)
            self._resources = stack.pop_all()

    def _path(self, address: Address, kind: str) -> str:
        # Addresses come from peers. Quoting keeps a host such as "../x" inside the folder.
        return f"{self._folder}/{quote(address.host, safe='')}:{address.port}.{kind}"

    def _remove_stale_files(self) -> None:
        """Remove the files of a killed process. Those of a live one stay, so binding fails."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as probe:
            if probe.connect_ex(self._path(self._address, "packets")) == errno.ECONNREFUSED:
                for kind in ("streams", "packets"):
                    Path(self._path(self._address, kind)).unlink(missing_ok=True)

    def _bind(self, stack: ExitStack, socket_type: int, kind: str) -> socket.socket:
        path = self._path(self._address, kind)
        sock = stack.enter_context(socket.socket(socket.AF_UNIX, socket_type))
        sock.setblocking(False)
        sock.bind(path)
        stack.callback(Path(path).unlink, missing_ok=True)
        return sock

    def _check_open(self) -> None:
        if self._packets.fileno() < 0:
            raise trio.ClosedResourceError

    @property
    def local_address(self) -> Address:
        return self._address

    @property
    def packet_limit(self) -> int:
        return 1400

    async def resolve(self, address: Address) -> list[Address]:
        await trio.lowlevel.checkpoint()
        return [address]  # a host is a file name, which DNS does not know

    def send_packet(self, data: bytes, address: Address, peer_name: str | None = None) -> None:
        self._check_open()
        if len(data) > self.packet_limit:
            raise ValueError(f"packet has {len(data)} bytes; the limit is {self.packet_limit}")
        with suppress(OSError, ValueError):  # a missing peer, a full buffer or a malformed host
            self._packets.sendto(data, self._path(address, "packets"))

    def receive_packets_nowait(self) -> list[Packet]:
        self._check_open()
        batch = []
        with suppress(BlockingIOError):
            while len(batch) < 32:
                data, sender = self._packets.recvfrom(65536)
                batch.append(Packet(data, address_of(sender)))
        return batch

    async def receive_packets(self) -> list[Packet]:
        while True:
            self._check_open()
            # Wait first and read afterwards, so that a cancellation loses nothing.
            await trio.lowlevel.wait_readable(self._packets)
            if batch := self.receive_packets_nowait():
                return batch

    async def open_stream(self, address: Address, peer_name: str | None = None) -> trio.abc.Stream:
        await trio.lowlevel.checkpoint()
        self._check_open()
        with ExitStack() as stack:
            sock = stack.enter_context(socket.socket(socket.AF_UNIX))
            sock.setblocking(False)
            # The socket's name tells the peer who is calling. It outlasts the file.
            name = self._path(self._address, os.urandom(4).hex())
            sock.bind(name)
            os.unlink(name)
            try:
                sock.connect(self._path(address, "streams"))  # succeeds or fails at once
            except (FileNotFoundError, ValueError):
                # A refusal tells the failure detector that the process is gone.
                raise OSError(errno.ECONNREFUSED, f"nobody listens at {address}") from None
            stack.pop_all()
        return trio.SocketStream(trio.socket.from_stdlib_socket(sock))

    async def accept_stream(self) -> tuple[trio.abc.Stream, Address]:
        while True:
            self._check_open()
            await trio.lowlevel.wait_readable(self._listener)
            self._check_open()
            with suppress(BlockingIOError, ConnectionAbortedError):
                sock, caller = self._listener.accept()
                return trio.SocketStream(trio.socket.from_stdlib_socket(sock)), address_of(caller)

    async def aclose(self) -> None:
        if self._packets.fileno() >= 0:
            trio.lowlevel.notify_closing(self._packets)  # wakes the tasks that wait
            trio.lowlevel.notify_closing(self._listener)
            self._resources.close()
        await trio.lowlevel.checkpoint()  # last, so that a cancelled call closes too


def address_of(socket_name: str | bytes | None) -> Address:
    """Return the address of a peer's socket. A stranger's socket may have any name, or none."""
    file_name = os.path.basename(os.fsdecode(socket_name or ""))
    host, _, _ = file_name.partition(":")
    return Address(unquote(host), PORT)
