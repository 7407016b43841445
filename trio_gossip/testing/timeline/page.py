"""The page of a timeline. It has no script, and loads nothing."""

# pyright: reportPrivateUsage=false

from __future__ import annotations

from html import escape
from traceback import format_exception_only
from typing import Final

from trio_gossip._model.error_groups import errors_in
from trio_gossip.testing.kit.activity import Bar, Track
from trio_gossip.testing.kit.members import MemberNetwork
from trio_gossip.testing.timeline.overview import draw_overview
from trio_gossip.testing.timeline.sequence import LANE_WIDTH, ROW_HEIGHT, draw_sequence

ERROR_MAX: Final = 1000
"""Maximum characters that the page shows of an error. The rest is cut off."""

_STYLE: Final = f"""
body {{ font: 14px sans-serif; margin: 16px; color: #222; background: white; width: max-content }}
pre, text, .rows {{ font: 12px/{ROW_HEIGHT}px monospace; margin: 0 }}
body > pre {{ white-space: pre-wrap; max-width: 1200px }}
.rows {{ display: flex }} .rows > * {{ flex: none }}
.times {{ width: 100px; text-align: right; color: #666 }}
.heading {{ position: sticky; top: 0; background: #eee }}
.heading b {{ width: {LANE_WIDTH}px; text-align: center; overflow-wrap: anywhere }}
summary {{ display: block; cursor: pointer; background: #f4f4f4 }}
:target, [autofocus] {{ background: #ff8; scroll-margin: 40vh 0; outline: none }}
.rule {{ stroke: #ddd }} .name {{ font-weight: bold }}
.arrow {{ stroke: #246; fill: none }} .failed {{ stroke: #c00; stroke-dasharray: 4 2 }}
.fault {{ color: #c00; fill: #c00; font-weight: bold }} .warning {{ color: #a50; fill: #a50 }}
.note {{ color: #04a; fill: #04a }} .event, .copy, .ready {{ color: #666; fill: #666 }}
.RUNNING {{ fill: #bbb }} .STOPPED {{ fill: #f77 }} .FROZEN {{ fill: #7be }}
.CUT {{ fill: #fa4 }} .IMPAIRED {{ fill: #c9e }} .JOB {{ fill: #7c7 }}
"""


def draw_page(network: MemberNetwork, title: str, error: BaseException | None) -> str:
    """Return the HTML of a run's timeline, with a title and the run's error at its top."""
    activity = network.trace.activity
    rows = network.trace.story()
    lanes = {
        name: [bar for bar in activity.bars if _is_on(bar, name, process.host)]
        for name, process in network._processes.items()
    }
    errors = () if error is None else errors_in(error)
    summary = ["".join(format_exception_only(inner)).strip()[:ERROR_MAX] for inner in errors]
    summary += ["", *(f"fault {fault.text.lstrip()}" for fault in network._drawn.injected)]
    if rows and rows[0].number:
        summary.append(f"The first {rows[0].number} lines of the story are not kept.")
    drawn = {bar.track for bars in lanes.values() for bar in bars} - {Track.RUNNING}
    legend = " ".join(
        f'<svg width="12" height="12"><rect class="{track.name}" width="12" height="12"/></svg>'
        f" {track.value}"
        for track in Track
        if track in drawn
    )
    end = rows[-1].time if rows else 0.0
    text = escape("\n".join(summary))
    return (
        f'<!doctype html><html lang="en"><meta charset="utf-8"><title>{escape(title)}</title>'
        f'<style>{_STYLE}</style><h2 id="top">{escape(title)}</h2><pre>{text}</pre><p>{legend}</p>'
        f"{draw_overview(lanes, end)}<p>A click on a bar leads to its line below."
        f" There, a dashed arrow is a call that has failed.</p>{draw_sequence(lanes, rows)}"
    )


def _is_on(bar: Bar, member: str, host: str) -> bool:
    is_of_hosts = bar.track in (Track.CUT, Track.IMPAIRED)
    return bar.places is None or (host if is_of_hosts else member) in bar.places
