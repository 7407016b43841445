"""Smoke tests of the benchmarks that run in virtual time."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[2]
TIMEOUT_SECONDS = 300
"""Timeout that only catches hangs. A run takes two seconds on a quiet machine."""


def run(script: str, *options: str) -> str:
    """Run a benchmark and return its output."""
    done = subprocess.run(
        [sys.executable, str(ROOT / "benchmarks" / script), *options],
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def figures(text: str, line: str) -> list[float]:
    """Return the numbers in a table row, starting with the minimum."""
    (found,) = re.findall(rf"^{re.escape(line)} (.*)$", text, re.MULTILINE)
    return [float(number) for number in re.findall(r"(?<![\w.])\d+(?:\.\d+)?", found)]


def test_a_healed_partition_is_measured_until_convergence() -> None:
    printed = run("bench_heal.py", "--runs", "1", "--nodes", "6", "--cut", "90")
    contact = figures(printed, "N=6: first contact between the halves")[0]
    converged = figures(printed, "N=6: converged")[0]
    assert 0.0 < contact <= converged < 300.0
    assert figures(printed, "N=6: packets per member")[0] > 10.0


def test_each_exchange_mode_is_measured_and_drawn(tmp_path: Path) -> None:
    picture = tmp_path / "plot.svg"
    printed = run("bench_exchange.py", "--nodes", "10", "--svg", str(picture))
    for mode in ("push, 1 leg", "pull, 2 legs", "push-pull, 2 legs"):
        assert figures(printed, f"N=10 {mode}: bytes")[0] > 0.1
        assert re.search(rf"N=10 {mode}: to 100% \(theory \d\) +rounds +\d", printed)
    drawn = ET.parse(picture).getroot()
    assert len(drawn.findall("{http://www.w3.org/2000/svg}polyline")) == 6


def test_only_exchanges_spread_the_record_in_the_exchange_benchmark() -> None:
    """Pushes can about double the informed members in a round; gossip would need four rounds."""
    printed = run("bench_exchange.py", "--nodes", "32")
    assert figures(printed, "N=32 push, 1 leg: to 100% (theory 10)")[0] >= 6


def test_a_burst_is_measured_for_own_and_for_shared_keys() -> None:
    printed = run("bench_burst.py", "--quick")
    for scope in ("state", "shared"):
        assert figures(printed, f"{scope}: CPU for an arrival")[0] > 0.0
        assert figures(printed, f"{scope}: packets per member")[0] > 10.0


def test_jobs_are_handed_over_without_overlap_and_send_nothing_at_rest() -> None:
    printed = run("bench_jobs.py", "--quick")
    assert figures(printed, "handover gap")[0] > 0.0
    assert figures(printed, "overlaps")[0] == 0
    idle = figures(printed, "rest: packets per member, without jobs")[0]
    assert figures(printed, "rest: packets per member, with jobs")[0] < 1.2 * idle


def test_the_engine_benchmark_runs_to_its_last_table() -> None:
    printed = run("bench_engine.py", "--quick")
    assert "full packet: 13 alive, all known" in printed
    assert "Import, in a new process" in printed
