"""The story as a sequence diagram: a lane for each process, and a row for each line."""

from __future__ import annotations

from bisect import bisect
from enum import Enum, auto
from html import escape
from itertools import groupby
from typing import Final

from trio_gossip._util.text import visible
from trio_gossip.testing.kit.activity import Bar, Track
from trio_gossip.testing.lines import Arrow, Line

ROW_HEIGHT: Final = 18
LANE_WIDTH: Final = 72

OPEN_SECONDS: Final = 3.0
OPEN_ROWS: Final = 30
"""A row is shown at once if a fault or the end is within that many seconds, and that many rows."""

DRAWN_MAX: Final = 10_000
"""Maximum number of rows on a page. Those that are farthest from any fault are only counted."""

_OFFSETS: Final = {Track.CUT: -20, Track.IMPAIRED: -11, Track.JOB: 12}
"""The distance of a track from the middle of its lane. The other tracks are in the middle."""

_TO_TOP: Final = '<a href="#top">to the error and the overview</a>'


class _Fold(Enum):
    OPEN = auto()
    CLOSED = auto()
    LEFT_OUT = auto()


def draw_sequence(lanes: dict[str, list[Bar]], rows: list[Line]) -> str:
    """Return the diagram. The rows that are far from any fault open with a click."""
    names = "".join(f'<b title="{escape(name)}">{escape(name)}</b>' for name in lanes)
    parts = [f'<div class="rows heading"><pre class="times">seconds</pre>{names}{_TO_TOP}</div>']
    opening = _last_fault(lanes, rows)
    for fold, group in groupby(zip(rows, _folds(rows), strict=True), lambda pair: pair[1]):
        run = [row for row, _ in group]
        if fold is _Fold.OPEN:
            parts.append(_draw_rows(lanes, run, opening))
        elif fold is _Fold.CLOSED:
            summary = _draw_gap(lanes, run, "click to show")
            hidden = _draw_rows(lanes, run, opening)
            parts.append(f"<details><summary>{summary}</summary>{hidden}</details>")
        else:
            parts.append(_draw_gap(lanes, run, "left out"))
    return "".join(parts)


def _last_fault(lanes: dict[str, list[Bar]], rows: list[Line]) -> Line | None:
    """Return the line at which the page opens. A restart or the end of a cut does not count."""
    bars = [bar for lane in lanes.values() for bar in lane]
    repairs = {bar.last for bar in bars} - {bar.first for bar in bars}
    return next((row for row in reversed(rows) if row.kind == "fault" and row not in repairs), None)


def _folds(rows: list[Line]) -> list[_Fold]:
    anchors = [index for index, row in enumerate(rows) if row.kind == "fault"]
    anchors.append(len(rows) - 1)
    distances: list[int] = []
    folds: list[_Fold] = []
    for index, row in enumerate(rows):
        place = bisect(anchors, index)
        near = anchors[max(place - 1, 0) : place + 1]
        distances.append(min(abs(anchor - index) for anchor in near))
        is_open = any(
            abs(anchor - index) <= OPEN_ROWS and abs(rows[anchor].time - row.time) <= OPEN_SECONDS
            for anchor in near
        )
        folds.append(_Fold.OPEN if is_open else _Fold.CLOSED)
    for index in sorted(range(len(rows)), key=distances.__getitem__)[DRAWN_MAX:]:
        folds[index] = _Fold.LEFT_OUT
    return folds


def _draw_gap(lanes: dict[str, list[Bar]], rows: list[Line], remark: str) -> str:
    """Return one row in place of several, with the bars that last through all of them."""
    first = rows[0].number
    last = rows[-1].number
    shapes = [
        _draw_bar(bar, lane, 0, ROW_HEIGHT)
        for lane, bars in enumerate(lanes.values())
        for bar in bars
        if bar.first.number < first and (bar.last is None or bar.last.number > last)
    ]
    text = f"<i>{len(rows)} lines until {rows[-1].time:.6f}: {remark}</i>"
    return _columns(["..."], shapes, [text], len(lanes))


def _draw_rows(lanes: dict[str, list[Bar]], rows: list[Line], opening: Line | None) -> str:
    def middle_of(row: Line) -> float:
        return (row.number - rows[0].number + 0.5) * ROW_HEIGHT

    height = len(rows) * ROW_HEIGHT
    shapes: list[str] = []
    for lane, bars in enumerate(lanes.values()):
        for bar in bars:
            top = max(middle_of(bar.first), 0)
            bottom = height if bar.last is None else min(middle_of(bar.last), height)
            if top < bottom:
                shapes.append(_draw_bar(bar, lane, top, bottom))

    xs = {name: (lane + 0.5) * LANE_WIDTH for lane, name in enumerate(lanes)}
    texts: list[str] = []
    for row in rows:
        kind = escape(row.kind)
        member = row.member
        if row.arrow is not None:
            shapes.append(_draw_arrow(row.arrow, xs, middle_of(row)))
        if member in xs:
            shapes.append(f'<circle class="{kind}" cx="{xs[member]}" cy="{middle_of(row)}" r="3"/>')
        text = escape(f"{row.kind:8} {visible(member)} {row.sentence}")
        texts.append(f'<span id="row-{row.number}" class="{kind}">{text}</span>')
    return _columns([_draw_time(row, opening) for row in rows], shapes, texts, len(lanes))


def _draw_time(row: Line, opening: Line | None) -> str:
    time = f"{row.time:.6f}"
    # A browser scrolls to the focus without a script. In the first column, it does so only down.
    return f'<span tabindex="-1" autofocus>{time}</span>' if row is opening else time


def _columns(times: list[str], shapes: list[str], texts: list[str], lanes: int) -> str:
    size = f'width="{lanes * LANE_WIDTH}" height="{len(times) * ROW_HEIGHT}"'
    left = "\n".join(times)
    right = "\n".join(texts)
    picture = f"<svg {size}>{''.join(shapes)}</svg>"
    return f'<div class="rows"><pre class="times">{left}</pre>{picture}<pre>{right}</pre></div>'


def _draw_bar(bar: Bar, lane: int, top: float, bottom: float) -> str:
    width = 2 if bar.track is Track.RUNNING else 8
    x = (lane + 0.5) * LANE_WIDTH + _OFFSETS.get(bar.track, 0) - width / 2
    return (
        f'<rect class="{bar.track.name}" x="{x}" y="{top}" width="{width}" height="{bottom - top}">'
        f"<title>{escape(bar.label)}</title></rect>"
    )


def _draw_arrow(arrow: Arrow, xs: dict[str, float], y: float) -> str:
    if arrow.source == arrow.target or not {arrow.source, arrow.target} <= xs.keys():
        return ""  # the row's text says whom the member has called
    start = xs[arrow.source]
    tip = xs[arrow.target]
    back = 8 if start > tip else -8
    style = "arrow failed" if arrow.has_failed else "arrow"
    return f'<path class="{style}" d="M{start} {y}H{tip}m{back} -4L{tip} {y}l{back} 4"/>'
