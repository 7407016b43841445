"""LZW with the least significant bit first and literals of 8 bits, as memberlist compresses."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip.codec._base import DecodeError

if TYPE_CHECKING:
    from collections.abc import Generator

_CLEAR: Final = 256
_END: Final = 257
_CODES_MAX: Final = 1 << 12
"""Entries of a full table, the first codes among them."""

INLINE_ENTRY_BYTES: Final = 64
"""Longest entry that is kept as it is. Of a longer one only its last byte is, and what came before:
else a few thousand bytes could make this keep megabytes."""


class Expander:
    """Takes compressed bytes as they come, and gives out plain ones in pieces.

    Attributes:
        has_ended: all plain bytes were given out.
    """

    def __init__(self) -> None:
        self._steps = self._expand()
        self._wanted = 0
        self._data = b""
        self.has_ended = False

    def feed(self, data: bytes) -> None:
        """Take the next bytes; :meth:`read` has taken all former ones."""
        self._data = data

    def read(self, size: int) -> bytes:
        """The next plain bytes, a little more than ``size`` at most; none when others have to come.

        Raises:
            DecodeError: this is no LZW.
        """
        self._wanted = size
        return next(self._steps, b"")

    def _expand(self) -> Generator[bytes, None, None]:
        """Yields when there is enough, or no more to read. All is in local names: this loop takes
        most of the time that a table takes.
        """
        table = [bytes((value,)) for value in range(256)] + [b"", b""]
        long: dict[int, tuple[int, int]] = {}
        width, bits, bit_count = 9, 0, 0
        last, last_code = b"", 0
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
                    entry = last + last[:1]
                elif code == _CLEAR:
                    del table[258:]
                    long.clear()
                    width, last = 9, b""
                    continue
                elif code == _END:
                    self.has_ended = True
                    yield bytes(out)
                    return
                else:
                    raise DecodeError("compression")
                out += entry
                if last and len(table) < _CODES_MAX:
                    if len(last) < INLINE_ENTRY_BYTES:
                        table.append(last + entry[:1])
                    else:
                        long[len(table)] = last_code, entry[0]
                        table.append(b"")
                # The writer is one entry ahead of us.
                if len(table) + 1 > 1 << width < _CODES_MAX:
                    width += 1
                last, last_code = entry, code
                if len(out) >= self._wanted:
                    yield bytes(out)
                    out.clear()
            yield bytes(out)
            out.clear()


def _rebuild_entry(code: int, table: list[bytes], long: dict[int, tuple[int, int]]) -> bytes:
    """A long entry, from its end to its beginning."""
    tail = bytearray()
    while not (entry := table[code]):
        code, byte = long[code]
        tail.append(byte)
    tail.reverse()
    return entry + tail


def expand(data: bytes, limit: int) -> bytes:
    """All plain bytes.

    Raises:
        DecodeError: this is no LZW, has no end, or stands for more than ``limit`` bytes.
    """
    expander = Expander()
    expander.feed(data)
    plain = expander.read(limit + 1)
    if not expander.has_ended or len(plain) > limit:
        raise DecodeError("compression")
    return plain
