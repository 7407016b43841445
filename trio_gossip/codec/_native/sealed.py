"""Detection of encrypted traffic, so that a member without keys can report the mismatch.

Nothing is decrypted. The checks look only at the first bytes, which anyone can forge, so the result
is used only for a counter and a log line. No well-formed native packet or frame starts with these
bytes.
"""

from __future__ import annotations

from typing import Final

_NATIVE_PACKETS: Final = range(0xE1, 0xE6)
"""First bytes of encrypted packets in the native format, including the notice that a peer requires
encryption.
"""

_NATIVE_PACKET_BYTES_MIN: Final = 6
"""Length of the shortest such packet, which is the notice."""

_NATIVE_STREAMS: Final = range(0xE8, 0xEB)
"""First bytes of the three prefaces of encrypted streams."""

_MEMBERLIST_LABEL: Final = 0xF4
"""First byte of a memberlist label. A length byte, the cleartext label and the encrypted data
follow.
"""

_MEMBERLIST_VERSION: Final = 0x01
"""First byte of an encrypted memberlist packet. An unencrypted indirect ping starts with it too."""

_MEMBERLIST_PACKET_BYTES_MIN: Final = 29
"""Combined length of the version, the nonce and the authentication tag."""

_MEMBERLIST_STREAM: Final = 0x0A
"""First byte of each encrypted message on a memberlist stream."""


def is_sealed_packet(data: bytes) -> bool:
    """Return whether a packet that could not be decoded looks encrypted."""
    data = _without_label(data)
    if not data:
        return False
    if data[0] in _NATIVE_PACKETS:
        return len(data) >= _NATIVE_PACKET_BYTES_MIN
    return (
        data[0] == _MEMBERLIST_VERSION
        and len(data) >= _MEMBERLIST_PACKET_BYTES_MIN
        and not _is_map_head(data[1])
    )


def is_sealed_stream(data: bytes) -> bool:
    """Return whether a stream that could not be decoded starts like an encrypted stream."""
    rest = _without_label(data)
    return bool(rest) and (rest[0] in _NATIVE_STREAMS or rest[0] == _MEMBERLIST_STREAM)


def is_labelled(data: bytes) -> bool:
    """Return whether data that could not be decoded starts with a label, which is never empty."""
    return len(data) >= 2 and data[0] == _MEMBERLIST_LABEL and data[1] > 0


def _without_label(data: bytes) -> bytes:
    if len(data) < 2 or data[0] != _MEMBERLIST_LABEL:
        return data
    return data[2 + data[1] :]


def _is_map_head(byte: int) -> bool:
    """Return whether ``byte`` starts a MessagePack map, as in an unencrypted memberlist message."""
    return 0x80 <= byte <= 0x8F or byte in (0xDE, 0xDF)
