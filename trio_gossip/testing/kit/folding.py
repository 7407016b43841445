"""The story in a failure's report: its order is kept, and its repetitions are folded.

Faults and the starts and ends of processes cut the story into chapters. A chapter shows the first
lines of each shape, which tell what is usual, and its last lines, which lead up to the next fault
or to the failure.
"""

from __future__ import annotations

import re
from collections import Counter
from itertools import groupby
from typing import TYPE_CHECKING, Final

from trio_gossip.testing.trace import line_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from trio_gossip.testing.trace import Record

FIRST_OF_SHAPE: Final = 2
"""Number of lines of one shape that a chapter shows before it folds them."""

LAST_OF_CHAPTER: Final = 12
"""Number of lines at the end of a chapter that are never folded."""

_CHAPTER_ENDS: Final = ("fault", "start", "end")

_QUOTED: Final = re.compile(r"'[^']*'|token \d+")
_WORD_WITH_DIGIT: Final = re.compile(r"[\w-]*\d[\w-]*")


def folded_lines(story: Iterable[Record]) -> list[str]:
    """Return the lines of a story, with one line in place of each run of repetitions."""
    lines: list[str] = []
    for is_chapter_end, group in groupby(story, lambda record: record[1] in _CHAPTER_ENDS):
        records = list(group)
        lines += map(line_of, records) if is_chapter_end else _folded_chapter(records)
    return lines


def _folded_chapter(records: list[Record]) -> Iterator[str]:
    seen: Counter[tuple[str, str, str]] = Counter()
    repeats: list[Record] = []
    for record in records[:-LAST_OF_CHAPTER]:
        shape = _shape_of(record)
        seen[shape] += 1
        if seen[shape] > FIRST_OF_SHAPE:
            repeats.append(record)
        else:
            yield from _folded(repeats)
            repeats = []
            yield line_of(record)
    yield from _folded(repeats)
    yield from map(line_of, records[-LAST_OF_CHAPTER:])


def _folded(repeats: list[Record]) -> Iterator[str]:
    """Yield one line for a run of repetitions. A single repetition is shorter as it is."""
    if len(repeats) <= 1:
        yield from map(line_of, repeats)
        return
    kinds = Counter(kind for _, kind, *_ in repeats)
    counts = ", ".join(f"{count} {kind}" for kind, count in kinds.items())
    yield f"{'...':>12} more of the same until {repeats[-1][0]:.6f}: {counts}"


def _shape_of(record: Record) -> tuple[str, str, str]:
    """Return a record without its time, and without the numbers that vary from line to line.

    The numbers in the names of members stay, since ``web-1`` and ``web-2`` are not the same.
    """
    _, kind, member, _, text = record
    assert isinstance(text, str), "only packets are bytes"
    if kind in ("note", "warning"):
        return kind, member, _WORD_WITH_DIGIT.sub("#", text)
    return kind, member, _QUOTED.sub(lambda quoted: _WORD_WITH_DIGIT.sub("#", quoted[0]), text)
