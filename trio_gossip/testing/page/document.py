"""Assembly of the replay page: one HTML file that loads nothing and runs only its own script.

The run is embedded as compact JSON: columns of integers, with times delta-encoded in ticks.
"""

from __future__ import annotations

import base64
import html
import json
from hashlib import sha256
from importlib.resources import files
from itertools import pairwise
from typing import TYPE_CHECKING, Any, Final

from trio_gossip.testing.page.story import BeliefChange, ProcessChange, Story, breaches, milestones

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from trio_gossip.testing.checkers.base import Findings
    from trio_gossip.testing.page.spread import Rumour
    from trio_gossip.testing.page.story import Journey
    from trio_gossip.testing.trace import Trace

TICK: Final = 0.0001
"""Time resolution of the page, in seconds. A packet on a LAN takes 2 to 10 ticks."""

PACKETS_MAX: Final = 150_000
"""Maximum number of packets on a page, about 2 MB. Beyond that, only every n-th packet is shown,
and the page says so. The counts and the load curve still cover all packets.
"""

CHANGES_MAX: Final = 400_000
"""Maximum number of view changes on a page, about 5 MB. Later changes are not shown, and the page
says so. Changes cannot be sampled, because omitting one would make every later view wrong.
"""

NODES_MAX: Final = 300
"""Maximum number of members on a page. Larger traces are rejected, because the diagram has no room
for them and the number of beliefs grows quadratically.
"""

BINS_MAX: Final = 600
"""Number of points in the curves that span the whole run, which is enough for a screen."""

_CURVE_MAX: Final = 240
"""Maximum number of points in one rumour's curve. Longer curves are downsampled evenly."""

_BEGINS: Final = 5
_ENDS: Final = 6
"""Operation codes for a process's start and end, which follow the five belief states."""


def page_data(
    story: Story,
    facts: Iterable[tuple[str, str]],
    notes: Iterable[str],
    *,
    about: str = "",
    findings: Findings | None = None,
) -> Any:
    """Return the data for the page's scripts, as JSON-serializable values.

    ``notes`` are caveats for the reader, such as missing records. :func:`make_page` describes the
    other arguments, and the error.
    """
    if not 0 < len(story.names) <= NODES_MAX:
        raise ValueError(f"a page shows 1 to {NODES_MAX} members, not {len(story.names)}")
    index = {name: at for at, name in enumerate(story.names)}
    journeys = story.journeys
    every = -(-len(journeys) // PACKETS_MAX) or 1
    caveats = [*notes]
    broken = breaches(findings, story.end)
    if every > 1:
        caveats.append(f"Only one in {every} of {len(journeys)} packets is drawn.")
    if len(story.changes) > CHANGES_MAX:
        at = story.changes[CHANGES_MAX].time
        caveats.append(f"Beliefs after {at:.2f} s are not shown: there were too many changes.")
    return {
        "tick": TICK,
        "end": _ticks(story.end),
        "names": story.names,
        "facts": [list(fact) for fact in facts],
        "about": about,
        "notes": caveats,
        "broken": sum(findings.counts.values()) if findings else 0,
        "breaches": [[_ticks(breach.time), breach.text] for breach in broken],
        "packets": _packets(journeys[::every], index) | {"every": every, "total": len(journeys)},
        "changes": _changes(story.changes[:CHANGES_MAX], index),
        "rumours": [_rumour(rumour, index) for rumour in story.rumours],
        "milestones": [
            [_ticks(milestone.time), milestone.tone, index.get(milestone.name, -1), milestone.text]
            for milestone in sorted(
                [*milestones(story), *broken], key=lambda milestone: milestone.time
            )
        ],
        "load": _load(journeys, story.end),
        "shares": _shares(story.shares, story.end),
        "wrong": [story.spread.suspicions, story.spread.declarations],
    }


def _ticks(seconds: float) -> int:
    return round(seconds / TICK)


def _optional(seconds: float | None) -> int | None:
    return None if seconds is None else _ticks(seconds)


def _steps(times: Iterable[float]) -> list[int]:
    """Delta-encode times in ticks, starting from zero."""
    return [later - earlier for earlier, later in pairwise([0, *map(_ticks, times)])]


def _packets(journeys: Sequence[Journey], index: dict[str, int]) -> dict[str, Any]:
    return {
        "times": _steps(journey.sent for journey in journeys),
        "sources": [index[journey.source] for journey in journeys],
        "targets": [index[journey.target] for journey in journeys],
        "kinds": [int(journey.kind) for journey in journeys],
        "took": [-1 if journey.took < 0 else _ticks(journey.took) for journey in journeys],
    }


def _changes(
    changes: Sequence[ProcessChange | BeliefChange], index: dict[str, int]
) -> dict[str, Any]:
    reasons = _StringTable()
    accusers = _StringTable()
    rows: list[tuple[int, int, int, int, int]] = []
    for change in changes:
        if isinstance(change, ProcessChange):
            at = index[change.name]
            operation = _BEGINS if change.begins else _ENDS
            rows.append((operation, at, at, reasons.of(change.how), accusers.of("")))
        else:
            belief = change.belief
            rows.append(
                (
                    int(belief.state),
                    index[change.observer],
                    index[belief.subject],
                    reasons.of(belief.reason),
                    accusers.of(belief.accusers),
                )
            )
    names = ("operations", "observers", "subjects", "reasons", "accusers")
    columns: dict[str, Any] = {name: [row[at] for row in rows] for at, name in enumerate(names)}
    texts = {"reasonTexts": list(reasons.texts), "accuserTexts": list(accusers.texts)}
    return columns | texts | {"times": _steps(change.time for change in changes)}


class _StringTable:
    """A string table that numbers distinct strings in order of first appearance."""

    def __init__(self) -> None:
        self.texts: dict[str, int] = {}

    def of(self, text: str) -> int:
        return self.texts.setdefault(text, len(self.texts))


def _rumour(rumour: Rumour, index: dict[str, int]) -> dict[str, Any]:
    curve = list(_thinned(rumour.curve, _CURVE_MAX))
    return {
        "subject": index[rumour.subject],
        "began": _ticks(rumour.began),
        "ended": _optional(rumour.ended_at),
        "suspected": _optional(rumour.suspected_at),
        "failed": _optional(rumour.failed_at),
        "left": _optional(rumour.left_at),
        "known": _optional(rumour.known_at),
        "refuted": _optional(rumour.refuted_at),
        "restarted": _optional(rumour.restarted_at),
        "peak": rumour.suspecting,
        "curve": [[_ticks(time), *counts] for time, *counts in curve],
    }


def _thinned(points: Sequence[Any], most: int) -> Iterator[Any]:
    """Yield at most ``most`` evenly spaced points, including the first and the last."""
    count = len(points)
    if count <= most:
        yield from points
        return
    for at in range(most):
        yield points[at * (count - 1) // (most - 1)]


def _bin(time: float, end: float) -> int:
    return min(BINS_MAX - 1, int(time / end * BINS_MAX)) if end else 0


def _load(journeys: Iterable[Journey], end: float) -> list[int]:
    counts = [0] * BINS_MAX
    for journey in journeys:
        counts[_bin(journey.sent, end)] += 1
    return counts


def _shares(shares: Iterable[tuple[float, float]], end: float) -> list[int]:
    """Return the lowest fraction of correct beliefs in each bin, in thousandths."""
    low = [1000] * BINS_MAX
    for (time, share), (until, _) in pairwise([*shares, (end, 0.0)]):
        for at in range(_bin(time, end), _bin(until, end) + 1):
            low[at] = min(low[at], round(share * 1000))
    return low


SCRIPTS: Final = (
    "data.js",
    "beliefs.js",
    "words.js",
    "colours.js",
    "ring.js",
    "flights.js",
    "rumours.js",
    "overview.js",
    "list.js",
    "breaches.js",
    "view.js",
    "controls.js",
)
"""The page's scripts, in order of inclusion. Each depends only on the scripts before it."""


def make_page(
    trace: Trace,
    *,
    title: str = "Simulation",
    facts: Iterable[tuple[str, str]] = (),
    about: str = "",
    findings: Findings | None = None,
) -> str:
    """Render a trace as an interactive HTML page that replays its packets and membership views.

    Args:
        trace: The trace, which should have kept all of its records. The page warns if any are
            missing.
        title: The page's title.
        facts: Names and values of parameters, for the heading.
        about: A description of the scenario, shown below the heading.
        findings: The checkers' findings. Each violation is shown at the time when it occurred.

    Returns:
        A self-contained HTML document. It loads nothing, and its content security policy forbids
        all scripts but its own.

    Raises:
        ValueError: The trace has no members, or more than ``NODES_MAX`` in
            ``trio_gossip.testing.page.document``.
    """
    notes: list[str] = []
    if trace.dropped:
        notes.append(
            f"The first {trace.dropped} records were not kept: anything that depends on them"
            " may be shown incorrectly."
        )
    values = page_data(Story().read(trace), facts, notes, about=about, findings=findings)
    data = json.dumps(values, separators=(",", ":"))
    colours = files("trio_gossip").joinpath("web", "static", "colours.css")
    style = colours.read_text(encoding="utf-8") + _resource("page.css")
    script = "\n".join(['"use strict";', *map(_resource, SCRIPTS)])
    parts = {
        "policy": f"default-src 'none'; img-src data:; style-src {_hash(style)};"
        f" script-src {_hash(script)}",
        "title": html.escape(title),
        "style": style,
        "script": script,
        # Inside a script element, only "<" can end the element or hide its end tag.
        "data": data.replace("<", "\\u003c"),
    }
    page = _resource("page.html")
    pieces = page.split("@@")
    pieces[1::2] = [parts[name] for name in pieces[1::2]]
    return "".join(pieces)


def _resource(name: str) -> str:
    return files("trio_gossip.testing.page").joinpath("static", name).read_text(encoding="utf-8")


def _hash(text: str) -> str:
    """Return the hash by which a content security policy allows an inline script or style."""
    return f"'sha256-{base64.b64encode(sha256(text.encode()).digest()).decode()}'"
