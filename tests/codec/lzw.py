"""An LZW compressor compatible with Go's, to imitate compressed messages from Go members."""

from __future__ import annotations

CLEAR, END, FULL = 256, 257, 4095


def compress(data: bytes) -> bytes:
    """Compress ``data`` with LZW, least significant bit first and with 8-bit literals."""
    codes: list[tuple[int, int]] = [(CLEAR, 9)]
    table: dict[tuple[int, int], int] = {}  # the code of a sequence with one more byte
    highest, width = END, 9

    def put(code: int, following: int) -> None:
        nonlocal highest, width
        codes.append((code, width))
        highest += 1
        width += highest == 1 << width
        if highest == FULL:
            codes.append((CLEAR, width))
            table.clear()
            highest, width = END, 9
        else:
            table[code, following] = highest

    if data:
        last = data[0]
        for value in data[1:]:
            longer = table.get((last, value))
            if longer is None:
                put(last, value)
                last = value
            else:
                last = longer
        put(last, END)
    codes.append((END, width))
    return pack(codes)


def pack(codes: list[tuple[int, int]]) -> bytes:
    """Join codes, each of which is given with its width in bits."""
    bits = bit_count = 0
    out = bytearray()
    for code, size in codes:
        bits |= code << bit_count
        bit_count += size
        while bit_count >= 8:
            out.append(bits & 255)
            bits >>= 8
            bit_count -= 8
    return bytes(out) + (bytes((bits,)) if bit_count else b"")


def compressed(message: bytes) -> bytes:
    """Compress ``message`` and wrap it in memberlist's envelope for compressed messages."""
    body = compress(message)
    return b"\x09\x82\xa4Algo\x00\xa3Buf\xdb" + len(body).to_bytes(4, "big") + body
