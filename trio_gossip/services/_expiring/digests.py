"""The running digests of expiring keys, so that a comparison does not read every row.

A bucket's digest is the sum of its rows' hashes, without the rows whose ``keep_ms`` is before a cut
that the comparison chooses. Each row has a *term*, ``keep_ms << 64 | hash``. That one integer takes
less memory than a pair, sorts the rows for the cut, and leaves only the hashes in a masked sum.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from typing import Final

from trio_gossip._util.checksum import blake2b
from trio_gossip.engine._plane import SUM_MASK
from trio_gossip.services._expiring.rows import HEAD

_HASH_BITS: Final = 64


def _term_of(row: bytes) -> int:
    _stamp, _deadline_ms, keep_ms, _, _, _ = HEAD.unpack_from(row)
    row_hash = int.from_bytes(blake2b(row, digest_size=8).digest())
    return int(keep_ms) << _HASH_BITS | row_hash


class Bucket:
    """The slots that share a digest. Their rows change only through :meth:`put`.

    A write runs in the program's thread, where Ctrl-C can end it between any two steps. So each
    change is counted until it is complete, and a bucket with an incomplete one is summed afresh.
    """

    __slots__ = ("_incomplete_changes", "_rows", "_sorted_terms", "_terms", "_total")

    def __init__(self, rows: dict[str, bytes]) -> None:
        self._rows = rows
        self._terms: dict[str, int] = {}
        """The terms by slot. A slot comes before its row, and goes after it, so none is missed."""
        self._sorted_terms: list[int] = []
        self._total = 0
        self._incomplete_changes = 0

    def put(self, slot: str, row: bytes | None) -> None:
        """Store a slot's row, or drop it if ``row`` is None."""
        self._incomplete_changes += 1
        old_term = self._terms.get(slot)
        if row is None:
            new_term = None
            del self._rows[slot]
            del self._terms[slot]
        else:
            new_term = _term_of(row)
            self._terms[slot] = new_term
            self._rows[slot] = row

        if self._incomplete_changes > 1:
            return  # another change was interrupted, so the sorted terms may lack the old one
        if old_term is not None:
            del self._sorted_terms[bisect_left(self._sorted_terms, old_term)]
            self._total -= old_term
        if new_term is not None:
            insort(self._sorted_terms, new_term)
            self._total += new_term
        self._incomplete_changes -= 1

    def digest(self, cut_ms: int) -> int:
        """Return the digest of the rows whose ``keep_ms`` is at least ``cut_ms``."""
        self._repair()
        before_cut = bisect_left(self._sorted_terms, cut_ms << _HASH_BITS)
        return (self._total - sum(self._sorted_terms[:before_cut])) & SUM_MASK

    def rows_from(self, cut_ms: int) -> list[bytes]:
        """Return the rows that :meth:`digest` covers."""
        self._repair()
        least_term = cut_ms << _HASH_BITS
        return [self._rows[slot] for slot, term in self._terms.items() if term >= least_term]

    def _repair(self) -> None:
        """Derive the terms and their sum from the rows, if a change was interrupted."""
        if not self._incomplete_changes:
            return
        rows = self._rows
        self._terms = {slot: _term_of(rows[slot]) for slot in self._terms if slot in rows}
        self._sorted_terms = sorted(self._terms.values())
        self._total = sum(self._sorted_terms)
        self._incomplete_changes = 0
