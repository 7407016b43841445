"""Which of this host's addresses have a link, on Linux. Elsewhere, all are taken to have one.

An address keeps its routes while its switch is off, so only the carrier tells. But a bridge has a
carrier as soon as a container or a virtual machine runs on it, so its ports are looked at too. A
*guest's port* is a veth or a tap that is newer than its bridge. Any other port is an *uplink*, such
as a card, a bond, or the veth that this host has as its own card if it is a container.

The source is rtnetlink(7). Unlike ``/sys``, it always shows the process's own network namespace.
"""

from __future__ import annotations

import socket
import struct
import sys
from contextlib import suppress
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

_HEADER: Final = struct.Struct("=IH10x")  # nlmsghdr: length, type
_ATTRIBUTE: Final = struct.Struct("=HH")  # rtattr: length, type
_INTERFACE: Final = struct.Struct("=4xiI4x")  # ifinfomsg: index, flags
_ADDRESS: Final = struct.Struct("=B3xi")  # ifaddrmsg: family, index

_NLMSG_ERROR: Final = 2
_NLMSG_DONE: Final = 3
_RTM_GETLINK: Final = 18
_RTM_GETADDR: Final = 22
_NLM_F_REQUEST_DUMP: Final = 0x301
_NLA_TYPE_MASK: Final = 0x3FFF
_IFLA_MASTER: Final = 10
_IFLA_LINKINFO: Final = 18
_IFLA_INFO_KIND: Final = 1
_IFA_ADDRESS: Final = 1
_IFA_LOCAL: Final = 2
_IFF_BROADCAST: Final = 0x2
_IFF_POINTOPOINT: Final = 0x10
_IFF_RUNNING: Final = 0x40


class Link(Enum):
    """What an interface leads to."""

    NOTHING = auto()
    """It has no carrier, or is a bridge whose uplinks have none."""
    GUESTS = auto()
    """It is a bridge without an uplink, so it leads only to this host's own guests."""
    TUNNEL = auto()
    """It is a point-to-point interface, such as a VPN's, whose carrier says nothing of a LAN."""
    LAN = auto()


class Interface(NamedTuple):
    """A network interface. The kernel numbers them in the order of their creation.

    Attributes:
        kind: The driver of a virtual interface, such as ``b"bridge"``, or empty.
        master: The number of the bridge or bond whose port it is, or 0.
    """

    number: int
    flags: int
    kind: bytes = b""
    master: int = 0

    @property
    def is_guests_port(self) -> bool:
        """Return whether it leads from a bridge to a container or a virtual machine."""
        return self.kind in (b"veth", b"tun") and self.number > self.master > 0

    @property
    def is_card(self) -> bool:
        """Return whether it could lead to a LAN by itself."""
        is_internal = self.kind == b"bridge" or self.is_guests_port
        return bool(self.flags & _IFF_BROADCAST) and not is_internal


def link_of(interface: Interface, interfaces: Collection[Interface]) -> Link:
    """Return what one of a host's interfaces leads to."""
    if not interface.flags & _IFF_RUNNING:
        return Link.NOTHING
    if interface.flags & _IFF_POINTOPOINT:
        return Link.TUNNEL
    if interface.kind != b"bridge":
        return Link.LAN

    cards = [other for other in interfaces if other.is_card]
    # A card that was moved into a container may keep a high number, and look like a guest's port.
    if not cards:
        return Link.LAN
    uplinks = [card for card in cards if card.master == interface.number]
    if not uplinks:
        return Link.GUESTS
    return Link.LAN if any(card.flags & _IFF_RUNNING for card in uplinks) else Link.NOTHING


def read_links() -> dict[str, Link]:
    """Return the link of each address of this host, or nothing if the system does not tell."""
    links: dict[str, Link] = {}
    with suppress(OSError):
        interfaces = {interface.number: interface for interface in _read_interfaces()}
        for number, host in _read_addresses():
            # Two interfaces may have the same address, and then one link is enough.
            if number in interfaces and links.get(host) is not Link.LAN:
                links[host] = link_of(interfaces[number], interfaces.values())
    return links


def _read_interfaces() -> Iterator[Interface]:
    for body in _dump(_RTM_GETLINK, _INTERFACE.size):
        number, flags = _INTERFACE.unpack_from(body)
        attributes = dict(_split(body[_INTERFACE.size :], _ATTRIBUTE))
        details = dict(_split(attributes.get(_IFLA_LINKINFO, b""), _ATTRIBUTE))
        kind = details.get(_IFLA_INFO_KIND, b"").rstrip(b"\0")
        master = int.from_bytes(attributes.get(_IFLA_MASTER, b""), sys.byteorder)
        yield Interface(number, flags, kind, master)


def _read_addresses() -> Iterator[tuple[int, str]]:
    for body in _dump(_RTM_GETADDR, _ADDRESS.size):
        family, number = _ADDRESS.unpack_from(body)
        attributes = dict(_split(body[_ADDRESS.size :], _ATTRIBUTE))
        # If there are both, IFA_ADDRESS may be the far end of a tunnel.
        packed = attributes.get(_IFA_LOCAL) or attributes.get(_IFA_ADDRESS)
        if packed and family in (socket.AF_INET, socket.AF_INET6):
            yield number, socket.inet_ntop(family, packed)


def _dump(request: int, body_bytes: int) -> Iterator[bytes]:
    """Yield the entries of one of the kernel's tables, or raise OSError."""
    if sys.platform == "linux":
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
            kernel.setblocking(False)  # the kernel writes each part during the previous call
            header = struct.pack("=IHH8x", _HEADER.size + body_bytes, request, _NLM_F_REQUEST_DUMP)
            kernel.send(header + bytes(body_bytes))
            while data := kernel.recv(65536):
                for kind, body in _split(data, _HEADER):
                    if kind in (_NLMSG_ERROR, _NLMSG_DONE):
                        return
                    yield body


def _split(data: bytes, header: struct.Struct) -> Iterator[tuple[int, bytes]]:
    """Yield the type and the body of each message or attribute. They are padded to four bytes."""
    start = 0
    while start + header.size <= len(data):
        length, kind = header.unpack_from(data, start)
        yield kind & _NLA_TYPE_MASK, data[start + header.size : start + length]
        start += (max(length, header.size) + 3) // 4 * 4
