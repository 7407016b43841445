"""Shared support for the benchmarks: samples, summary statistics and the result table.

A measure is a list of samples of one quantity. Its verdict compares the median (or the mean, with
``by_mean``) with the target, because a single sample on a busy machine mostly reflects the load.
"""

from __future__ import annotations

import os
import platform
import statistics
import sys
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

import attrs

ROOT = Path(__file__).resolve().parents[2]

# Make the checkout importable, so that only the dependencies need to be installed.
for folder in (ROOT / "transports", ROOT):
    if str(folder) not in sys.path:
        sys.path.insert(0, str(folder))


@attrs.frozen
class Measure:
    """Samples of one quantity, and its target.

    Attributes:
        what: Name of the quantity, with the method where that matters.
        unit: Unit of the samples and the target.
        samples: One value per round, member or event; empty if nothing was observed.
        aim: The project's own target, or None for a figure that only explains others.
        at_least: Whether higher values are better.
        by_mean: Whether to judge the mean, used where memberlist's own figure is a mean.
    """

    what: str
    unit: str
    samples: Sequence[float]
    aim: float | None = None
    at_least: bool = False
    by_mean: bool = False

    @property
    def verdict(self) -> str:
        """Return ``ok``, ``MISSED``, ``NO DATA``, or an empty string if there is no target."""
        if self.aim is None:
            return ""
        if not self.samples:
            return "NO DATA"
        middle = (statistics.fmean if self.by_mean else statistics.median)(self.samples)
        return "ok" if (middle >= self.aim if self.at_least else middle <= self.aim) else "MISSED"


def describe_run(title: str, parameters: dict[str, object]) -> None:
    """Print the benchmark's title, the machine, its load and the parameters."""
    print(f"\n=== {title} ===")
    print(f"{datetime.now(UTC):%Y-%m-%d %H:%M} UTC, {platform.python_implementation()}", end=" ")
    print(f"{platform.python_version()}, {platform.system()} {platform.release()}", end=", ")
    print(f"{os.cpu_count()} cores, {_cpu_model()}")
    print(f"load before: {_load()}")
    print("parameters: " + ", ".join(f"{key}={value}" for key, value in parameters.items()))
    sys.stdout.flush()


def print_measures(title: str, measures: Sequence[Measure]) -> None:
    """Print a table with the statistics and target of each measure."""
    head = ("", "unit", "min", "median", "mean", "p90", "max", "n", "target", "")
    rows = [head, *(_row(measure) for measure in measures)]
    widths = [max(len(row[at]) for row in rows) for at in range(len(head))]
    print(f"\n{title}")
    for number, row in enumerate(rows):
        left = {0, 1, 9}
        cells = (
            cell.ljust(width) if at in left else cell.rjust(width)
            for at, (cell, width) in enumerate(zip(row, widths, strict=True))
        )
        print("  ".join(cells).rstrip())
        if not number:
            print("  ".join("-" * width for width in widths))
    sys.stdout.flush()


def finish() -> None:
    """Print the load average again, since a busy machine explains a bad figure."""
    print(f"\nload after: {_load()}\n")


def print_note(text: str) -> None:
    """Print a progress line to standard error, so that the tables can be piped separately."""
    print(f"... {text}", file=sys.stderr, flush=True)


def percentile(samples: Sequence[float], share: float) -> float:
    """Return the observed sample nearest to the quantile ``share`` (0 to 1)."""
    ordered = sorted(samples)
    return ordered[min(len(ordered) - 1, round(share * (len(ordered) - 1)))]


def _row(measure: Measure) -> tuple[str, ...]:
    samples = measure.samples
    if samples:
        figures = (
            min(samples),
            statistics.median(samples),
            statistics.fmean(samples),
            percentile(samples, 0.9),
            max(samples),
        )
        numbers = tuple(format_number(figure) for figure in figures)
    else:
        numbers = ("-",) * 5
    aim = ""
    if measure.aim is not None:
        aim = f"{'>=' if measure.at_least else '<='} {format_number(measure.aim)}"
    count = str(len(samples))
    return (measure.what, measure.unit, *numbers, count, aim, measure.verdict)


def format_number(value: float) -> str:
    """Format a number with about three significant digits and no exponent."""
    if value == 0:
        return "0"
    size = abs(value)
    if size >= 100:
        return f"{value:,.0f}"
    return f"{value:.1f}" if size >= 10 else f"{value:.2f}" if size >= 0.1 else f"{value:.3f}"


def format_cell(figures: Sequence[float]) -> str:
    """Return the median and range, or nothing where a contender lacks the service."""
    if not figures:
        return ""
    median = format_number(statistics.median(figures))
    return f"{median} ({format_number(min(figures))} to {format_number(max(figures))})"


def spread(values: Sequence[float], digits: int = 0) -> str:
    """Return the median and range, with ``digits`` decimal places."""
    median = statistics.median(values)
    return f"{median:,.{digits}f} ({min(values):,.{digits}f} to {max(values):,.{digits}f})"


def load_average() -> float:
    """Return the machine's load average over the last minute."""
    last_minute, _, _ = os.getloadavg()
    return last_minute


def _load() -> str:
    return " ".join(f"{load:.2f}" for load in os.getloadavg()) + " (1, 5, 15 minutes)"


def _cpu_model() -> str:
    try:
        with Path("/proc/cpuinfo").open() as lines:
            for line in lines:
                if line.startswith("model name"):
                    return line.partition(":")[2].strip()
    except OSError:
        pass
    return platform.machine()
