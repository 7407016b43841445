"""LZW decompression in memberlist's variant: least significant bit first, with 8-bit literals.

The standard library has no LZW. This implementation is incremental, and bounds both its memory and
the output of each step, because the input is untrusted.

A large state has millions of codes, so the work for each code decides the speed. Codes are unpacked
a batch at a time, and the table holds Latin-1 strings, which Python indexes and concatenates faster
than bytes.
"""

from __future__ import annotations

import struct
from functools import cache
from typing import Final

from trio_gossip.codec._base import DecodeError

_CLEAR: Final = 256
_END: Final = 257
_WIDTH_MIN: Final = 9
_WIDTH_MAX: Final = 12
"""Maximum number of bits in a code. Codes stay this wide until a clear code."""

_CODES_MAX: Final = 1 << _WIDTH_MAX
"""Maximum number of entries in the code table, including the literals and the control codes. A full
table stays as it is until a clear code.
"""

_FIRST_ENTRIES: Final = (*map(chr, range(256)), "", "")
"""The literals, and empty entries for the two control codes."""

BATCH_CODES: Final = 256
"""Number of codes that are unpacked together. It is a power of two."""

INLINE_ENTRY_BYTES: Final = 64
"""Maximum length of a table entry that is stored in full. A longer entry is stored as the code of
a prefix and a tail of at most this length. Otherwise, a few thousand bytes of input could fill the
table with megabytes.
"""


class Expander:
    """An incremental LZW decompressor."""

    def __init__(self) -> None:
        self._data = b""
        self._position = 0
        """The number of bits of ``_data`` that have been consumed."""
        self._table = list(_FIRST_ENTRIES)
        self._long: dict[int, tuple[int, str]] = {}
        """The entries above ``INLINE_ENTRY_BYTES``, for which the table holds an empty string."""
        self._last = ""
        """The entry of the previous code. It is empty at the start and after a clear code."""
        self._last_code = 0
        self._out = bytearray()
        self._has_end_code = False

    @property
    def has_ended(self) -> bool:
        """Return whether the end code was reached, and all output has been returned."""
        return self._has_end_code and not self._out

    def feed(self, data: bytes) -> None:
        """Supply more input."""
        consumed, self._position = divmod(self._position, 8)
        self._data = self._data[consumed:] + data

    def read(self, size: int) -> bytes:
        """Return up to ``size`` decompressed bytes, or empty bytes if more input is needed.

        Raises:
            DecodeError: The input is not valid LZW.
        """
        while len(self._out) < size and not self._has_end_code:
            # The compressor's table is one entry ahead of this table. Codes grow by a bit when it
            # needs one more, up to the width that a full table needs.
            width = min(len(self._table).bit_length(), _WIDTH_MAX)
            count = min((8 * len(self._data) - self._position) // width, BATCH_CODES)
            if width < _WIDTH_MAX:  # each code adds an entry, and a batch has only one width
                count = min(count, (1 << width) - len(self._table))
            if not count:
                break
            codes = _unpack(self._data, self._position, width, count)
            entries = self._translate(codes, width, size - len(self._out))
            self._position += width * len(entries)
            self._out += "".join(entries).encode("latin-1")
        plain = bytes(self._out[:size])
        del self._out[:size]
        return plain

    def _translate(self, codes: tuple[int, ...], width: int, wanted: int) -> list[str]:
        """Return an entry for each code that was consumed, and extend the table.

        This stops early at the end code, at a change of ``width``, and once long entries have
        supplied the ``wanted`` bytes. It is a measured fast path, so its state is in local
        variables, and the commonest case comes first.
        """
        table = self._table
        last = self._last
        last_code = self._last_code
        entries: list[str] = []
        for code in codes:
            try:
                entry = table[code]
            except IndexError:
                entry = ""
            if entry and last and len(last) < INLINE_ENTRY_BYTES:
                table.append(last + entry[0])
            elif code == _END:
                self._has_end_code = True
                entries.append("")
                break
            elif code == _CLEAR:
                del table[len(_FIRST_ENTRIES) :]
                self._long.clear()
                if width > _WIDTH_MIN:  # the remaining codes were unpacked at the wrong width
                    last = ""
                    entries.append("")
                    break
            elif wanted <= 0:
                break
            else:
                entry = entry or self._rebuild_entry(code, last)
                wanted -= len(entry)
                if last and len(table) < _CODES_MAX:  # the first code adds no entry
                    self._add_entry(last_code, entry[0])
            entries.append(entry)
            last = entry
            last_code = code
        del table[_CODES_MAX:]  # cheaper than a check for each code, and no code can name these
        self._last = last
        self._last_code = last_code
        return entries

    def _rebuild_entry(self, code: int, last: str) -> str:
        """Return an entry that the table does not hold in full."""
        if code == len(self._table) and last:
            # The code names the entry that this very step adds. That entry is the previous one
            # plus its own first byte.
            return last + last[0]
        if code >= len(self._table):
            raise DecodeError("compression")
        tails: list[str] = []
        while code in self._long:
            code, tail = self._long[code]
            tails.append(tail)
        return self._table[code] + "".join(reversed(tails))

    def _add_entry(self, prefix: int, byte: str) -> None:
        """Add the entry that consists of the entry of the code ``prefix`` and one more byte."""
        inline = self._table[prefix]
        if 0 < len(inline) < INLINE_ENTRY_BYTES:
            self._table.append(inline + byte)
            return
        base, tail = self._long.get(prefix, (prefix, ""))
        if len(tail) == INLINE_ENTRY_BYTES:
            base = prefix
            tail = ""
        self._long[len(self._table)] = base, tail + byte
        self._table.append("")


def _unpack(data: bytes, position: int, width: int, count: int) -> tuple[int, ...]:
    """Return ``count`` codes of ``width`` bits each, which start at the bit ``position``.

    The codes are read as one integer, and moved apart until each has 16 bits, which ``struct`` can
    read. That takes eight shifts for a batch, instead of one for each code.
    """
    start, offset = divmod(position, 8)
    size = width * count
    bits = int.from_bytes(data[start : start + size // 8 + 2], "little") >> offset
    bits &= (1 << size) - 1
    for mask, distance in _spreading_steps(width):
        moved = bits & mask
        bits = (bits ^ moved) | (moved << distance)
    return struct.unpack(f"<{count}H", bits.to_bytes(2 * count, "little"))


@cache
def _spreading_steps(width: int) -> list[tuple[int, int]]:
    """Return the mask of the bits that each step of :func:`_unpack` moves, and their distance.

    The batch starts as one group of adjacent codes. Each step splits every group, by moving its
    upper half to where the first code of that half belongs.
    """
    steps: list[tuple[int, int]] = []
    half = BATCH_CODES // 2
    while half:
        upper_half = ((1 << half * width) - 1) << half * width
        mask = sum(upper_half << 16 * first for first in range(0, BATCH_CODES, 2 * half))
        steps.append((mask, half * (16 - width)))
        half //= 2
    return steps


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
