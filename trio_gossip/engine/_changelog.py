"""Bounded records of recent changes, for anti-entropy.

:class:`Changes` selects the records to send in the next push rounds (rumour mongering).
:class:`ChangeLog` maps the difference between two digests to the records that caused it, which
often saves a full comparison.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Sequence
from typing import Final, Generic, TypeVar

from trio_gossip._util.lru import LRUDict
from trio_gossip.engine._plane import SUM_MASK

K = TypeVar("K")


def push_rounds(n: int) -> int:
    """Return the number of push rounds in which a rumour reaches all ``n`` members.

    In each round, every member that knows the rumour pushes it to one other member. This takes
    ``log2 n + ln n`` rounds (Frieze and Grimmett 1985; Pittel 1987). The result is rounded up, and
    one round is added.
    """
    return math.ceil(math.log2(max(n, 1)) + math.log(max(n, 1))) + 1


class Changes(Generic[K]):
    """The keys of recently changed records, each kept for enough push rounds to reach everyone."""

    def __init__(self, most: int) -> None:
        self._left: LRUDict[K, int] = LRUDict()
        self._most = most

    def __len__(self) -> int:
        return len(self._left)

    def record(self, key: K, members: int) -> bool:
        """Schedule ``key`` for the next push rounds in a cluster of ``members`` members.

        Return False if this evicted the least recently changed key, which then has to wait for the
        next full comparison.
        """
        return self._left.put(key, push_rounds(members), self._most) is None

    def next_round(self) -> list[K]:
        """Start a round, and return the keys to push in it, oldest change first."""
        keys = list(self._left)
        for key in keys:
            self._left[key] -= 1
            if not self._left[key]:
                del self._left[key]
        return keys


CHANGES_MAX: Final = 512
"""Maximum number of records whose recent changes are remembered. The least recently changed record
is evicted, and a difference that it caused is then found by comparing buckets.
"""

VERSIONS_MAX: Final = 4
"""Maximum number of earlier versions remembered for each record, because a peer may have missed
more than one change. The oldest version is evicted.
"""

RUN_MAX: Final = 32
"""Maximum number of recent changes that are tried, in pairs and as a run, to explain a digest
difference. A peer that was briefly unreachable has missed a run of consecutive changes.
"""


class ChangeLog:
    """A log that identifies the records a peer lacks from the difference between two digests.

    Each record contributes one term to a digest, and an absent record contributes 0. When a record
    changes, every peer that missed the change differs by exactly the difference between the two
    terms. A digest difference is therefore looked up among the differences of single records, of
    pairs that include a recent change, and of runs of the latest changes.
    """

    __slots__ = ("_names", "_terms")

    def __init__(self) -> None:
        self._terms: OrderedDict[str, tuple[int, ...]] = OrderedDict()
        """Each record's terms by name, ending with the current term. Ordered by last change."""
        self._names: dict[int, str] = {}
        """Record names, by the difference between the current term and an earlier term."""

    def __len__(self) -> int:
        return len(self._terms)

    def record(self, name: str, old: int, new: int) -> None:
        """Log that the term of the record ``name`` changed from ``old`` to ``new``."""
        former = self._terms.pop(name, None)
        if former is None:
            former = (old,)
        else:
            self._forget(former)
        terms = (*former[-VERSIONS_MAX:], new)
        self._terms[name] = terms
        for difference in _differences(terms):
            self._names[difference] = name
        if len(self._terms) > CHANGES_MAX:
            _, oldest = self._terms.popitem(last=False)
            self._forget(oldest)

    def record_new(self, names: Sequence[str], terms: Sequence[int]) -> None:
        """Log that distinct records have been created, as :meth:`record` would one by one."""
        # The last ones evict all others. But the history of a name that is logged already may
        # survive that, depending on its position.
        if self._terms.keys().isdisjoint(names):
            names = names[-CHANGES_MAX:]
            terms = terms[-CHANGES_MAX:]
        for name, term in zip(names, terms, strict=True):
            self.record(name, 0, term)

    def _forget(self, terms: tuple[int, ...]) -> None:
        for difference in _differences(terms):
            self._names.pop(difference, None)

    def explain(self, difference: int) -> list[str]:
        """Return the names of the records whose changes add up to ``difference``.

        The oldest change comes first. The list is empty if the log cannot explain the difference.
        """
        single = self._names.get(difference)
        if single is not None:
            return [single]
        run: list[str] = []
        total = 0
        for name, terms in reversed(self._terms.items()):
            run.append(name)
            total = (total + terms[-1] - terms[-2]) & SUM_MASK
            if total == difference:
                return run[::-1]
            for part in _differences(terms):
                other = self._names.get((difference - part) & SUM_MASK, name)
                if other != name:
                    return [other, name]
            if len(run) == RUN_MAX:
                break
        return []


def _differences(terms: tuple[int, ...]) -> list[int]:
    """Return the nonzero differences between the last term and each earlier term."""
    last = terms[-1]
    return [(last - term) & SUM_MASK for term in terms[:-1] if term != last]
