"""An LZW compressor compatible with Go's, to imitate compressed messages from Go members."""

from __future__ import annotations

CLEAR, END, FULL = 256, 257, 4095


def compress(data: bytes) -> bytes:
    """Compress ``data`` with LZW, least significant bit first and with 8-bit literals."""
    codes: list[tuple[int, int]] = [(CLEAR, 9)]
    table = {bytes((value,)): value for value in range(256)}
    highest, width = END, 9
    last = b""

    def put(sequence: bytes, longer: bytes) -> None:
        nonlocal highest, width
        codes.append((table[sequence], width))
        highest += 1
        width += highest == 1 << width
        if highest == FULL:
            codes.append((CLEAR, width))
            for each in [each for each in table if len(each) > 1]:
                del table[each]
            highest, width = END, 9
        elif longer:
            table[longer] = highest

    for value in data:
        longer = last + bytes((value,))
        if longer in table:
            last = longer
        else:
            put(last, longer)
            last = longer[-1:]
    if last:
        put(last, b"")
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
