"""LZW decompression in memberlist's variant: least significant bit first, with 8-bit literals.

The standard library has no LZW. This implementation is incremental, and bounds both its memory and
the output of each step, because the input is untrusted.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip.codec._base import DecodeError

if TYPE_CHECKING:
    from collections.abc import Generator

_CLEAR: Final = 256
_END: Final = 257
_CODES_MAX: Final = 1 << 12
"""Maximum number of entries in the code table, including the literals and the control codes."""

INLINE_ENTRY_BYTES: Final = 64
"""Maximum length of a table entry that is stored in full. A longer entry is stored as the code of
its prefix and its last byte. Otherwise, a few thousand bytes of input could fill the table with
megabytes.
"""


class Expander:
    """An incremental LZW decompressor.

    Attributes:
        has_ended: Whether the end code was reached, and all output has been returned.
    """

    def __init__(self) -> None:
        self._steps = self._expand()
        self._wanted = 0
        self._data = b""
        self.has_ended = False

    def feed(self, data: bytes) -> None:
        """Supply more input. :meth:`read` must have consumed all earlier input."""
        self._data = data

    def read(self, size: int) -> bytes:
        """Return up to about ``size`` decompressed bytes, or empty bytes if more input is needed.

        The result can exceed ``size`` by less than one table entry.

        Raises:
            DecodeError: The input is not valid LZW.
        """
        self._wanted = size
        return next(self._steps, b"")

    def _expand(self) -> Generator[bytes, None, None]:
        """Decompress, and yield whenever there is enough output or the input runs out.

        All state is in local variables, because this loop dominates the time to read a membership
        table.
        """
        table = [bytes((value,)) for value in range(256)] + [b"", b""]
        # The entries above INLINE_ENTRY_BYTES, for which `table` holds only empty bytes.
        long: dict[int, tuple[int, int]] = {}
        width = 9
        bits = 0
        bit_count = 0
        last = b""  # the previous entry; empty at the start and after a clear code
        last_code = 0
        out = bytearray()
        while True:
            data, self._data = self._data, b""
            for byte in data:
                bits |= byte << bit_count
                bit_count += 8
                if bit_count < width:
                    continue
                code = bits & ((1 << width) - 1)
                bits >>= width
                bit_count -= width
                if code < len(table) and code not in (_CLEAR, _END):
                    entry = table[code] or _rebuild_entry(code, table, long)
                elif code == len(table) and last:
                    # The code names the entry that this very step adds. That entry is the previous
                    # one plus its own first byte.
                    entry = last + last[:1]
                elif code == _CLEAR:
                    del table[258:]
                    long.clear()
                    width = 9
                    last = b""
                    continue
                elif code == _END:
                    self.has_ended = True
                    yield bytes(out)
                    return
                else:
                    raise DecodeError("compression")
                out += entry
                # Each code but the first adds an entry. A full table stays as it is until a clear
                # code.
                if last and len(table) < _CODES_MAX:
                    if len(last) < INLINE_ENTRY_BYTES:
                        table.append(last + entry[:1])
                    else:
                        long[len(table)] = last_code, entry[0]
                        table.append(b"")
                # The compressor's table is one entry ahead of this table. Codes grow by a bit
                # when it needs one more, up to the width that a full table needs.
                if len(table) + 1 > 1 << width < _CODES_MAX:
                    width += 1
                last = entry
                last_code = code
                if len(out) >= self._wanted:
                    yield bytes(out)
                    out.clear()
            yield bytes(out)
            out.clear()


def _rebuild_entry(code: int, table: list[bytes], long: dict[int, tuple[int, int]]) -> bytes:
    """Reconstruct a long table entry by following its chain of prefixes."""
    tail = bytearray()
    while not (entry := table[code]):
        code, byte = long[code]
        tail.append(byte)
    tail.reverse()
    return entry + tail


def expand(data: bytes, limit: int) -> bytes:
    """Decompress ``data`` completely.

    Raises:
        DecodeError: The data is not valid LZW, has no end code, or expands to more than ``limit``
            bytes.
    """
    expander = Expander()
    expander.feed(data)
    plain = expander.read(limit + 1)
    if not expander.has_ended or len(plain) > limit:
        raise DecodeError("compression")
    return plain
