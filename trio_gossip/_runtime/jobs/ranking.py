"""Key ownership by rendezvous hashing. Members with the same membership view agree on the owner.

Each member has a score for each key, and the member with the highest score owns the key. When a
member fails or leaves, its keys move to the members with the next highest scores, and no other key
moves.
"""

from __future__ import annotations

import struct
from functools import lru_cache
from typing import Final

from trio_gossip.services._jobs.scores import Numbers, numbers

_LANE: Final = 64
"""Bits for each member in a packed integer. A sum of two 60-bit products fits without a carry."""

NAMES_CACHED: Final = 16_384
"""Maximum number of cached hashes of member names, for the whole process. Beyond it, the least
recently used hash is dropped, and its name is hashed again at the next change of membership.
"""


@lru_cache(maxsize=NAMES_CACHED)
def hash_name(name: str) -> Numbers:
    """Hash a member's name. Keys do not use this cache, because they would displace the names."""
    return numbers(name)


class Ranking:
    """The rendezvous hash of a fixed set of members.

    With ``a, b`` for the key and ``x, y`` for the member, the score is ``a * x + b * y`` modulo
    2**32. All members are packed into two long integers, 64 bits each, so that two multiplications
    give all scores of a key.

    Args:
        names: The member names, sorted. A tie goes to the first name.
    """

    def __init__(self, names: tuple[str, ...]) -> None:
        self.names = names
        self._size = _LANE // 8 * len(names)
        self._scores = struct.Struct("<" + "I4x" * len(names))
        hashes = [hash_name(name) for name in names]
        self._x = self._pack([x for x, _ in hashes])
        self._y = self._pack([y for _, y in hashes])

    def _pack(self, values: list[int]) -> int:
        """Pack one value for each member. Shifting them in singly would take quadratic time."""
        return int.from_bytes(self._scores.pack(*values), "little")

    def owners(self, key: str, count: int) -> list[str]:
        """Return the members with the highest scores for a key, the highest first."""
        a, b = numbers(key)
        data = (a * self._x + b * self._y).to_bytes(self._size, "little")
        if count == 1 and data:
            # A fast path for each routed call. A score with the one highest top byte is the
            # highest score, so the sort below would find the same member.
            tops = data[3::8]
            top = max(tops)
            index = tops.index(top)
            if tops.find(top, index + 1) != -1:  # a tie, so the whole scores have to decide
                scores = self._scores.unpack(data)
                index = scores.index(max(scores))
            return [self.names[index]]
        scores = self._scores.unpack(data)
        indexes = sorted(range(len(scores)), key=scores.__getitem__, reverse=True)
        return [self.names[index] for index in indexes[:count]]
