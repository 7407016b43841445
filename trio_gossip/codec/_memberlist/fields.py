"""Validation of the fields in MessagePack maps, as Go's memberlist and Serf write them.

Unknown keys are ignored, and a missing field has Go's zero value. An invalid field raises
``DecodeError("field")``.
"""

from __future__ import annotations

import ipaddress
from functools import lru_cache
from typing import Any, Final, NoReturn, TypeAlias, cast

from trio_gossip._model.addresses import ADDRESSES_KEPT, Address
from trio_gossip._model.members import META_BYTES_MAX, NAME_BYTES_MAX
from trio_gossip.codec._base import DecodeError

GO_UINT32_MAX: Final = 2**32 - 1
"""Maximum incarnation or sequence number in memberlist's format. A message with a larger value is
dropped.
"""

RawMap: TypeAlias = dict[bytes, Any]
"""A decoded MessagePack map whose fields have not been validated."""

_MAPPED: Final = bytes(10) + b"\xff\xff"


class MappedAddress(Address):
    """An IPv4 address that its member encodes in the 16-byte IPv4-mapped form.

    It compares equal to the plain address. The form must be preserved, because all Go members
    report a conflict if the address is gossiped in the other form.
    """

    __slots__ = ()


def as_map(value: object) -> RawMap:
    return cast("RawMap", value) if type(value) is dict else reject()


def reject() -> NoReturn:
    raise DecodeError("field")


def number(mapping: RawMap, name: bytes, limit: int = GO_UINT32_MAX) -> int:
    """Return an integer field, which must be from 0 to ``limit``."""
    value = mapping.get(name, 0)
    return value if type(value) is int and 0 <= value <= limit else reject()


def data(mapping: RawMap, name: bytes, limit: int = GO_UINT32_MAX) -> bytes:
    """Return a byte string field of at most ``limit`` bytes. Nil is read as empty."""
    value = mapping.get(name) or b""
    return value if type(value) is bytes and len(value) <= limit else reject()


def text(mapping: RawMap, name: bytes, limit: int = NAME_BYTES_MAX) -> str:
    """Return a field of printable text, which may be empty."""
    return _text(data(mapping, name, limit))


def _text(value: bytes) -> str:
    try:
        text = value.decode()
    except UnicodeDecodeError:
        reject()
    return text if text.isprintable() else reject()


def member(mapping: RawMap, name: bytes) -> str:
    """Return a field that holds a member name, which must not be empty."""
    return text(mapping, name) or reject()


def incarnation(mapping: RawMap) -> int:
    """Return the incarnation field. Zero is rejected because it creates invisible entries."""
    return number(mapping, b"Incarnation") or reject()


def claim(mapping: Any, name: bytes) -> tuple[int, str, Address, bytes, bytes]:
    """Return a member's incarnation, name, address, metadata and version bytes.

    All fields are validated in one step for speed, because a table can have thousands of records.
    There must be six version bytes: a member without them would break every later join.
    The first two are the lowest and the highest protocol version that it speaks, counted from 1.
    """
    get = mapping.get
    raw_name = get(name)
    meta = get(b"Meta") or b""
    versions = get(b"Vsn")
    host = get(b"Addr")
    port = get(b"Port")
    incarnation = get(b"Incarnation")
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
    """Return the address in the fields ``host`` and ``port``."""
    return unpack_address(data(mapping, host), number(mapping, port, 65535)) or reject()


@lru_cache(maxsize=ADDRESSES_KEPT)
def unpack_address(host: bytes, port: int) -> Address | None:
    """Decode a 4-byte or 16-byte IP address and a port. Return None if they are invalid."""
    if not port or len(host) not in (4, 16):
        return None
    if len(host) == 4:
        return Address(".".join(map(str, host)), port)
    if host.startswith(_MAPPED):
        return MappedAddress(".".join(map(str, host[12:])), port)
    return Address(str(ipaddress.IPv6Address(host)), port)


@lru_cache(maxsize=ADDRESSES_KEPT, typed=True)
def pack_host(value: Address) -> bytes:
    """Encode the host in the same form that its member uses."""
    if ":" in value.host:
        return ipaddress.IPv6Address(value.host).packed
    packed = bytes(map(int, value.host.split(".")))
    return _MAPPED + packed if type(value) is MappedAddress else packed
