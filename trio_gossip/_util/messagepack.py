"""A typed wrapper of the ``msgpack`` package, configured for the MessagePack that Go writes."""

from __future__ import annotations

from typing import Any, Final, Protocol, cast

import msgpack  # pyright: ignore[reportMissingTypeStubs]


class Unpacker(Protocol):
    """A streaming MessagePack decoder."""

    def feed(self, data: bytes) -> None:
        """Append ``data`` to the buffer."""
        ...

    def unpack(self) -> object:
        """Return the next value, or raise :data:`OutOfData` if it is incomplete."""
        ...

    def read_map_header(self) -> int:
        """Return the number of pairs in the next map, or raise :data:`OutOfData`."""
        ...

    def read_array_header(self) -> int:
        """Return the number of elements in the next array, or raise :data:`OutOfData`."""
        ...

    def skip(self) -> None:
        """Skip the next value."""
        ...

    def read_bytes(self, size: int) -> bytes:
        """Return up to ``size`` raw bytes from between two values."""
        ...

    def tell(self) -> int:
        """Return the number of bytes consumed so far."""
        ...


_msgpack: Final = cast("Any", msgpack)

FLAT: Final[dict[str, int]] = {"max_map_len": 64, "max_array_len": 0, "max_ext_len": 0}
"""Decoder limits that allow only flat maps. Nested arrays would use memory out of all proportion to
their encoded size.
"""

OutOfData: Final[type[Exception]] = _msgpack.OutOfData
UnpackException: Final[type[Exception]] = _msgpack.UnpackException


def write(value: object) -> bytes:
    """Encode one value. Strings and bytes get the same type on the wire."""
    # A packer has one buffer, so threads cannot share it. The buffer grows as needed.
    packed: bytes = _msgpack.Packer(use_bin_type=False, buf_size=256).pack(value)
    return packed


def write_map(kind: int, **values: object) -> bytes:
    """Encode a type byte and a map, whose keys keep their order. memberlist sorts them."""
    return bytes((kind,)) + write(values)


def read(data: bytes, *, raw: bool, arrays: int = 0) -> object:
    """Decode one flat value.

    Args:
        data: The encoded value.
        raw: Return strings as bytes.
        arrays: Maximum length of arrays. By default, only empty arrays are allowed.

    Raises:
        ValueError: ``data`` is not such a value.
    """
    limits = {**FLAT, "max_array_len": arrays} if arrays else FLAT
    value: object = _msgpack.unpackb(data, raw=raw, **limits)
    return value


def unpacker(limit: int) -> Unpacker:
    """Return a decoder of flat values that returns strings as bytes.

    It raises :data:`UnpackException` if it would have to buffer more than ``limit`` bytes.
    """
    return cast("Unpacker", _msgpack.Unpacker(raw=True, max_buffer_size=limit, **FLAT))
