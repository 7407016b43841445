"""Maps of names to values as Go writes them, and the checks of single values."""

from __future__ import annotations

import ipaddress
from functools import lru_cache
from typing import Any, Final, NoReturn, TypeAlias, cast

from trio_gossip._model.addresses import ADDRESSES_KEPT, Address
from trio_gossip._model.members import META_BYTES_MAX, NAME_BYTES_MAX
from trio_gossip.codec._base import DecodeError

GO_UINT32_MAX: Final = 2**32 - 1
"""Largest incarnation, and number of a question. What comes with a larger one is dropped."""

RawMap: TypeAlias = dict[bytes, Any]
"""What a map holds. Unknown names are left alone, and what is missing is zero or empty."""

_MAPPED: Final = bytes(10) + b"\xff\xff"


class MappedAddress(Address):
    """An IPv4 address that its member writes in 16 bytes. It equals the plain one; but if it is
    passed on in the other form, all Go members report a conflict.
    """

    __slots__ = ()


def as_map(value: object) -> RawMap:
    """A map."""
    return cast("RawMap", value) if type(value) is dict else reject()


def reject() -> NoReturn:
    """Refuse a value."""
    raise DecodeError("field")


def number(mapping: RawMap, name: bytes, limit: int = GO_UINT32_MAX) -> int:
    """A number from 0 to ``limit``."""
    value = mapping.get(name, 0)
    return value if type(value) is int and 0 <= value <= limit else reject()


def data(mapping: RawMap, name: bytes, limit: int = GO_UINT32_MAX) -> bytes:
    """Bytes; none for nil."""
    value = mapping.get(name) or b""
    return value if type(value) is bytes and len(value) <= limit else reject()


def text(mapping: RawMap, name: bytes, limit: int = NAME_BYTES_MAX) -> str:
    """Printable text, perhaps none."""
    return _text(data(mapping, name, limit))


def _text(value: bytes) -> str:
    try:
        text = value.decode()
    except UnicodeDecodeError:
        reject()
    return text if text.isprintable() else reject()


def member(mapping: RawMap, name: bytes) -> str:
    """The name of a member."""
    return text(mapping, name) or reject()


def incarnation(mapping: RawMap) -> int:
    """An incarnation. Zero makes records that nobody can see."""
    return number(mapping, b"Incarnation") or reject()


def claim(mapping: Any, name: bytes) -> tuple[int, str, Address, bytes, bytes]:
    """What is told of a member: incarnation, name, address, metadata and versions. In one step, as
    a table has thousands. The versions must be six: a member without them would spoil each later
    join.
    """
    get = mapping.get
    raw_name, meta, versions = get(name), get(b"Meta") or b"", get(b"Vsn")
    host, port, incarnation = get(b"Addr"), get(b"Port"), get(b"Incarnation")
    if (
        type(raw_name) is type(meta) is type(versions) is type(host) is bytes
        and type(port) is type(incarnation) is int
        and 0 < len(raw_name) <= NAME_BYTES_MAX
        and len(meta) <= META_BYTES_MAX
        and len(versions) == 6
        and 0 < versions[0] <= versions[1]
        and 0 < port <= 65535
        and 0 < incarnation <= GO_UINT32_MAX
        and (address := unpack_address(host, port)) is not None
    ):
        return incarnation, _text(raw_name), address, meta, versions
    reject()


def address(mapping: RawMap, host: bytes, port: bytes) -> Address:
    """An address with its port."""
    return unpack_address(data(mapping, host), number(mapping, port, 65535)) or reject()


@lru_cache(maxsize=ADDRESSES_KEPT)
def unpack_address(host: bytes, port: int) -> Address | None:
    """4 or 16 bytes and a port; None for what is no address."""
    if not port or len(host) not in (4, 16):
        return None
    if len(host) == 4:
        return Address(".".join(map(str, host)), port)
    if host.startswith(_MAPPED):
        return MappedAddress(".".join(map(str, host[12:])), port)
    return Address(str(ipaddress.IPv6Address(host)), port)


@lru_cache(maxsize=ADDRESSES_KEPT, typed=True)
def pack_host(value: Address) -> bytes:
    """The host in the form in which its member writes it."""
    if ":" in value.host:
        return ipaddress.IPv6Address(value.host).packed
    packed = bytes(map(int, value.host.split(".")))
    return _MAPPED + packed if type(value) is MappedAddress else packed
