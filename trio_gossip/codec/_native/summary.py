"""Anti-entropy digests that are piggybacked on pings and acks, and the sizes of bucket comparisons.

A *plane* is a replicated data set with a code and a 64-bit digest (see ``engine/_plane.py``). A
ping's *summary* is the sum of the digests of all the sender's planes, so it takes eight bytes
however many planes there are. The summary in the ack has one of three forms:

* ``00``: The responder has the same sum.
* ``01``: The sums differ, and the records that the pinging member lacks accompany the ack.
* An age byte, then the code and the eight-byte digest of each plane, in ascending order of code.
  The age is the bit length of the number of milliseconds since any of the responder's planes last
  changed.

The third form lets two members with different sets of planes compare the planes that they share.
"""

from __future__ import annotations

from typing import Final

from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._native import fields

SUMMARY_BYTES: Final = 8
"""Size in bytes of the summary in a ping."""

PLANES_MAX: Final = 16
"""Maximum number of planes in an ack's summary. A packet with more planes is rejected."""

BUCKETS: Final = 64
"""Number of buckets into which members are hashed by name when two tables are compared. With 4
bytes per bucket, d differences cost 256 bytes plus d/64 of the entries. A mask with one bit per
bucket fits a 64-bit integer.
"""

SUM_BYTES: Final = 4
"""Size in bytes of a bucket's digest. Two different buckets have the same digest once in four
billion times, and a later comparison then finds the difference.
"""

ID_BYTES: Final = 3
"""Size in bytes of the id that represents a name within a bucket. With 16 names per bucket, two ids
collide in one of 140,000 buckets; a full push/pull then finds the difference.
"""

ROW_BYTES: Final = ID_BYTES + 4
"""Size in bytes of a member's entry in a bucket: its id and the low 32 bits of its incarnation."""

EQUAL: Final = b"\x00"
"""Ack summary that means that the digests are equal."""

EXPLAINED: Final = b"\x01"
"""Ack summary that means that the digests differ, and that the missing records accompany the
ack.
"""

_PLANE_BYTES: Final = 1 + SUMMARY_BYTES
_SUM_LIMIT: Final = 1 + PLANES_MAX * _PLANE_BYTES


def ping_summary(value: object) -> bytes:
    """Validate the summary of a ping."""
    summary = fields.data(value, SUMMARY_BYTES)
    if len(summary) != SUMMARY_BYTES:
        raise DecodeError("field")
    return summary


def ack_summary(value: object) -> bytes:
    """Validate the summary of an ack.

    Raises:
        DecodeError: The value is not ``EQUAL``, ``EXPLAINED`` or a list of planes with ascending
            codes.
    """
    summary = fields.data(value, _SUM_LIMIT)
    if len(summary) == 1:
        if summary not in (EQUAL, EXPLAINED):
            raise DecodeError("field")
        return summary
    codes = summary[1::_PLANE_BYTES]
    if not codes or len(summary) % _PLANE_BYTES != 1:
        raise DecodeError("field")
    if any(codes[at] >= codes[at + 1] for at in range(len(codes) - 1)):
        raise DecodeError("field")
    return summary


def pack_sum(total: int) -> bytes:
    """Encode a 64-bit digest as the summary of a ping."""
    return total.to_bytes(SUMMARY_BYTES, "big")


def pack_sums(age: int, sums: dict[int, int]) -> bytes:
    """Encode an age and the digests of all planes as the summary of an ack.

    Args:
        age: The bit length of the age in milliseconds; at most 255.
        sums: The digests by plane code, in ascending order of code.
    """
    parts = [bytes((age,))]
    for code, total in sums.items():
        parts += bytes((code,)), pack_sum(total)
    return b"".join(parts)


def unpack_sums(summary: bytes) -> tuple[int, dict[int, int]]:
    """Decode the age and the digests from an ack summary other than ``EQUAL`` or ``EXPLAINED``."""
    sums = {
        summary[at]: int.from_bytes(summary[at + 1 : at + _PLANE_BYTES], "big")
        for at in range(1, len(summary), _PLANE_BYTES)
    }
    return summary[0], sums
