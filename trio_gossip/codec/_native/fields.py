"""Validation and encoding of individual fields in the native wire format.

Each validator returns the value or raises ``DecodeError("field")``. Validators use
``type(x) is int`` rather than ``isinstance``, because CBOR has booleans and ``bool`` is a subclass
of ``int``.
"""

from __future__ import annotations

import ipaddress
import re
from functools import lru_cache
from struct import Struct
from typing import Final, NoReturn

from trio_gossip._model.addresses import ADDRESSES_KEPT, HOST_BYTES_MAX, Address
from trio_gossip._model.members import (
    FEATURE_BITS_MAX,
    INCARNATION_MAX,
    META_BYTES_MAX,
    NAME_BYTES_MAX,
)
from trio_gossip._util.checksum import blake2b
from trio_gossip.codec._base import DecodeError

_LIFE: Final = re.compile(
    rf"(?:~\+([1-9a-f][0-9a-f]{{0,{FEATURE_BITS_MAX // 4 - 1}}}))?~([0-9a-f]{{13}})\Z"
).search
_UINT32_MAX: Final = 2**32 - 1
"""Maximum value of a sequence number, a count or a refusal reason. A packet or frame with a larger
value is dropped.
"""
_UINT64_MAX: Final = 2**64 - 1
"""Maximum value of a 64-bit field, such as the number of a call or of a keyring change. A message
with a larger value is rejected.
"""


def _reject() -> NoReturn:
    raise DecodeError("field")


def uint8(value: object) -> int:
    if type(value) is not int or not 0 <= value <= 255:
        _reject()
    return value


def uint32(value: object) -> int:
    if type(value) is not int or not 0 <= value <= _UINT32_MAX:
        _reject()
    return value


def uint64(value: object) -> int:
    if type(value) is not int or not 0 <= value <= _UINT64_MAX:
        _reject()
    return value


def incarnation(value: object) -> int:
    """Validate an incarnation, from 1 to 2**62.

    Zero is rejected because in memberlist it creates entries that are invisible.
    """
    if type(value) is not int or not 1 <= value <= INCARNATION_MAX:
        _reject()
    return value


def name(value: object) -> str:
    """Validate a member name: printable text of 1 to 255 bytes."""
    if type(value) is not str or not 0 < len(value) <= NAME_BYTES_MAX or not value.isprintable():
        _reject()
    if not value.isascii() and len(value.encode()) > NAME_BYTES_MAX:
        _reject()
    return value


def cluster_mark(name: str) -> bytes:
    """Return the four-byte cluster id for a cluster name, or zeros if the name is empty."""
    if not name:
        return bytes(4)
    return blake2b(name.encode(), digest_size=4, key=b"trio-gossip cluster 1").digest()


def are_other_clusters(one: bytes, other: bytes) -> bool:
    """Return whether two cluster ids belong to named clusters with different names."""
    return any(one) and any(other) and one != other


def unpack_voucher(value: object) -> tuple[str, int, int]:
    """Decode the output of :func:`pack_voucher` into the voucher's name, life and features.

    The name is empty if there is no voucher, and the numbers are 0 if they are not known.
    """
    text = "" if value == "" else name(value)
    found = _LIFE(text)
    if found is None:
        return text, 0, 0
    return text[: found.start()], int(found[2], 16), int(found[1] or "0", 16)


def pack_voucher(voucher: str, life: int, features: int = 0) -> str:
    """Encode a voucher's name and the member's ``life`` and ``features`` in a single text field.

    The numbers are omitted if the voucher's name leaves no room for them, ``features`` first.
    """
    if not life:
        return voucher
    for suffix in (f"~+{features:x}" if features else "", ""):
        text = f"{voucher}{suffix}~{life:013x}"
        if len(text.encode()) <= NAME_BYTES_MAX:
            return text
    return voucher


def text(value: object, limit: int) -> str:
    """Validate printable text of at most ``limit`` characters."""
    if type(value) is not str or len(value) > limit or not value.isprintable():
        _reject()
    return value


def data(value: object, limit: int) -> bytes:
    """Validate a byte string of at most ``limit`` bytes."""
    if type(value) is not bytes or len(value) > limit:
        _reject()
    return value


def meta(value: object) -> bytes:
    return data(value, META_BYTES_MAX)


def versions(value: object) -> bytes:
    """Validate the six version bytes, whose protocol range must be non-empty and start above 0."""
    if type(value) is not bytes or len(value) != 6 or not 0 < value[0] <= value[1]:
        _reject()
    return _shared_versions(value)


def flag(value: object) -> bool:
    if type(value) is not bool:
        _reject()
    return value


def address(value: object) -> Address:
    """Decode and validate an address in the format of :func:`pack_address`."""
    if (type(value) is not bytes and type(value) is not str) or len(value) > HOST_BYTES_MAX + 6:
        _reject()
    found = _unpack_address(value)
    if found is None:
        _reject()
    return found


def optional_address(value: object) -> Address | None:
    """Decode and validate an address that may be null."""
    return None if value is None else address(value)


@lru_cache(maxsize=256)
def _shared_versions(value: bytes) -> bytes:
    """Intern version bytes: a thousand members typically have two or three distinct values."""
    return value


@lru_cache(maxsize=ADDRESSES_KEPT)
def pack_address(value: Address) -> bytes | str:
    """Encode an address: 4 or 16 bytes plus a two-byte port for an IP address, else
    ``host:port``.
    """
    try:
        raw = ipaddress.ip_address(value.host)
    except ValueError:
        return f"{value.host}:{value.port}"
    return raw.packed + value.port.to_bytes(2, "big")


_MAPPED: Final = bytes(10) + b"\xff\xff"
_groups: Final = Struct(">8H2x").unpack


def _ipv6_text(value: bytes) -> str:
    """Return ``str(IPv6Address(value[:16]))`` (RFC 5952), in a tenth of the time."""
    numbers = _groups(value)
    text = "%x:%x:%x:%x:%x:%x:%x:%x" % numbers  # noqa: UP031 - half the time of format()
    if numbers.count(0) < 2:
        return text
    words = text.split(":")
    best = 0
    longest = 1
    start = 0
    while start < 8:
        end = start
        while end < 8 and not numbers[end]:
            end += 1
        if end - start > longest:
            best = start
            longest = end - start
        start = end + 1
    if longest == 1:
        return text
    return ":".join(words[:best]) + "::" + ":".join(words[best + longest :])


@lru_cache(maxsize=ADDRESSES_KEPT)
def _unpack_address(value: bytes | str) -> Address | None:
    """Decode an address, or return None if it is invalid.

    Bytes are an IPv4 or IPv6 address and a port of two bytes. Text is ``host:port``.
    """
    if isinstance(value, bytes):
        if len(value) not in (6, 18):
            return None
        port = value[-2] << 8 | value[-1]
        if not port:
            return None
        # An IPv4-mapped address is read as IPv4, so that one host has one spelling.
        if len(value) == 18 and not value.startswith(_MAPPED):
            return Address(_ipv6_text(value), port)
        return Address(".".join(map(str, value[-6:-2])), port)
    host, colon, digits = value.rpartition(":")
    if not (colon and host and digits.isascii() and digits.isdigit() and len(digits) <= 5):
        return None
    if ":" in host or not host.isprintable() or len(host.encode()) > HOST_BYTES_MAX:
        return None
    # A host without a colon needs no normalisation: ipaddress accepts only one spelling of each
    # IPv4 address.
    if " " in host or not 1 <= int(digits) <= 65535:
        return None
    if host.replace(".", "").isdigit() and host.count(".") != 3:
        return None  # A resolver would treat "127.1" and "0" as IP addresses.
    return Address(host, int(digits))
