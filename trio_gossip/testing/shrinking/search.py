"""The order in which faults are left out, after delta debugging (Zeller and Hildebrandt, 2002)."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Callable

Numbers: TypeAlias = tuple[int, ...]
"""The numbers of some random faults."""


def fewest(faults: Numbers, still_fails: Callable[[Numbers], bool]) -> Numbers:
    """Return faults that still fail, and of which no single one can be left out.

    Args:
        faults: Faults with which the test fails.
        still_fails: Replays the test. It gets no set twice, and after it has returned True, only
            smaller sets.
    """
    tried: set[Numbers] = set()

    def is_new_failure(some: Numbers) -> bool:
        if some in tried:
            return False  # had it failed, the search would have gone on with smaller sets
        tried.add(some)
        return still_fails(some)

    if not faults or is_new_failure(()):
        return ()
    size = len(faults) // 2
    while size > 0:
        smaller = _leave_out_runs(faults, size, is_new_failure)
        # Once a fault has gone, another may no longer be needed, so single ones get another pass.
        if size > 1 or smaller == faults:
            size //= 2
        faults = smaller
        size = min(size, len(faults) // 2)

    # Leaving out a fault shifts the others, so one may fail alone although no step leads there.
    for fault in faults:
        if len(faults) > 1 and is_new_failure((fault,)):
            return (fault,)
    return faults


def _leave_out_runs(faults: Numbers, size: int, fails: Callable[[Numbers], bool]) -> Numbers:
    """Leave out each run of ``size`` faults that the failure does not need.

    The last run goes first, because that changes nothing about the faults before it.
    """
    for start in reversed(range(0, len(faults), size)):
        rest = faults[:start] + faults[start + size :]
        if fails(rest):
            faults = rest
    return faults
