"""Smoke tests of the broadcast benchmark: each part reports figures for both gossip modes."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[2]
SCRIPT = ROOT / "benchmarks" / "bench_broadcast.py"
TIMEOUT_SECONDS = 300
"""Timeout that only catches hangs. A part takes a few seconds on a quiet machine."""


@pytest.mark.parametrize(
    ("part", "rows"),
    [
        ("single", ("to 99 %", "to all", "sends per member")),
        ("storm", ("to 99 %", "to all", "kilobytes per member until then")),
        ("losses", ("missed a member",)),
        pytest.param("sockets", ("last member", "packets per member"), marks=pytest.mark.sockets),
    ],
)
def test_a_part_runs_and_measures_both_modes(part: str, rows: tuple[str, ...]) -> None:
    command = [sys.executable, str(SCRIPT), "--quick", "--only", part, "--rounds", "1"]
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False
    )
    assert done.returncode == 0, done.stderr
    for mode in ("eager", "rounds"):
        for row in rows:
            assert f"{mode}: {row}" in done.stdout
    assert "load before" in done.stdout
    assert "NO DATA" not in done.stdout
