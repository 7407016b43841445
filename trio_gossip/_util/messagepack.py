"""MessagePack as Go writes it, with types: the package ``msgpack`` has none."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, Protocol, cast

import msgpack  # pyright: ignore[reportMissingTypeStubs]


class Unpacker(Protocol):
    """Reads values as their bytes come."""

    def feed(self, data: bytes) -> None:
        """Take the next bytes."""
        ...

    def unpack(self) -> object:
        """The next value; :data:`OutOfData` while it is not complete."""
        ...

    def read_map_header(self) -> int:
        """How many pairs follow; :data:`OutOfData` while that is not there."""
        ...

    def read_array_header(self) -> int:
        """The same for the values of an array."""
        ...

    def skip(self) -> None:
        """Pass over the next value."""
        ...

    def read_bytes(self, size: int) -> bytes:
        """Bytes between values: as many as are there."""
        ...

    def tell(self) -> int:
        """How many bytes were read."""
        ...


_msgpack: Final = cast("Any", msgpack)

FLAT: Final[dict[str, int]] = {"max_map_len": 64, "max_array_len": 0, "max_ext_len": 0}
"""Maps of values, and nothing in them. Nested arrays would cost memory out of proportion."""

OutOfData: Final[type[Exception]] = _msgpack.OutOfData
UnpackException: Final[type[Exception]] = _msgpack.UnpackException

write: Final[Callable[[object], bytes]] = _msgpack.Packer(use_bin_type=False).pack
"""One value. Texts and bytes are alike."""


def read(data: bytes, *, raw: bool, arrays: int = 0) -> object:
    """One flat value, with bytes for texts if they are to be ``raw``. With ``arrays``, arrays of so
    many values may be in it.

    Raises:
        ValueError: it is none.
    """
    limits = {**FLAT, "max_array_len": arrays} if arrays else FLAT
    value: object = _msgpack.unpackb(data, raw=raw, **limits)
    return value


def unpacker(limit: int) -> Unpacker:
    """Reads flat values with bytes for texts, and holds at most ``limit`` bytes; more is an
    :data:`UnpackException`.
    """
    return cast("Unpacker", _msgpack.Unpacker(raw=True, max_buffer_size=limit, **FLAT))
