"""The bars of a whole run on a true time scale, with a row for each process."""

from __future__ import annotations

import math
from html import escape
from itertools import pairwise
from typing import Final

from trio_gossip.testing.kit.activity import Bar, Track

WIDTH: Final = 1000
NAME_WIDTH: Final = 130
ROW_HEIGHT: Final = 16
CHARACTER_WIDTH: Final = 7.3
LABEL_MARGIN: Final = 4
LABEL_MIN: Final = 5
"""Minimum characters of a label that is cut short. With less room, only its tooltip has it."""

RIGHT_MARGIN: Final = 200


def draw_overview(lanes: dict[str, list[Bar]], end: float) -> str:
    """Return the picture of the bars of each process, in a run that has lasted until ``end``."""
    scale = WIDTH / (end or 1)
    shapes: list[str] = []
    top = ROW_HEIGHT + 4
    for name, bars in lanes.items():
        shapes.append(f'<path class="rule" d="M0 {top - 2}H{NAME_WIDTH + WIDTH}"/>')
        shapes.append(f'<text class="name" y="{top + 12}">{escape(name)}</text>')
        for row in _pack([bar for bar in bars if bar.track is not Track.RUNNING]):
            shapes += _draw_row(row, top, scale, end)
            top += ROW_HEIGHT
        top += 4

    step = 10 ** math.floor(math.log10((end or 1) / 2))
    for tick in range(math.floor(end / step) + 1):
        x = NAME_WIDTH + tick * step * scale
        shapes.insert(0, f'<path class="rule" d="M{x:.0f} 0V{top}"/>')
        shapes.append(f'<text x="{x + 2:.0f}" y="11">{tick * step:g} s</text>')
    return (
        f'<svg width="{NAME_WIDTH + WIDTH + RIGHT_MARGIN}" height="{top}">{"".join(shapes)}</svg>'
    )


def _pack(bars: list[Bar]) -> list[list[Bar]]:
    """Put each bar into the first row in which it overlaps with no other."""
    rows: list[list[Bar]] = [[]]
    for bar in bars:
        for row in rows:
            if not row or (row[-1].last is not None and row[-1].last.number <= bar.first.number):
                row.append(bar)
                break
        else:
            rows.append([bar])
    return rows


def _draw_row(bars: list[Bar], top: int, scale: float, end: float) -> list[str]:
    """Return bars that link to their rows, with as much of each label as there is room for."""
    shapes: list[str] = []
    starts = [NAME_WIDTH + bar.first.time * scale for bar in bars]
    edge = NAME_WIDTH + WIDTH + RIGHT_MARGIN
    for bar, (left, next_left) in zip(bars, pairwise([*starts, edge]), strict=True):
        right = NAME_WIDTH + (end if bar.last is None else bar.last.time) * scale
        width = max(right - left, 3)  # or a restart of milliseconds would be invisible
        x, label = _place_label(bar.label, left, left + width, next_left)
        shapes.append(
            f'<a href="#row-{bar.first.number}"><title>{escape(bar.label)}</title>'
            f'<rect class="{bar.track.name}" x="{left:.1f}" y="{top}" width="{width:.1f}"'
            f' height="{ROW_HEIGHT - 2}"/>'
            f'<text x="{x:.1f}" y="{top + 11}">{escape(label)}</text></a>'
        )
    return shapes


def _place_label(label: str, left: float, right: float, next_left: float) -> tuple[float, str]:
    """Return where a label begins, and what fits of it: inside its bar, or else after it."""
    inside = _characters(right - left)
    after = _characters(next_left - right)
    x, room = (left, inside) if inside >= min(len(label), after) else (right, after)
    if len(label) > room:
        label = f"{label[: room - 1]}\N{HORIZONTAL ELLIPSIS}" if room >= LABEL_MIN else ""
    return x + LABEL_MARGIN, label


def _characters(width: float) -> int:
    return int((width - 2 * LABEL_MARGIN) / CHARACTER_WIDTH)
