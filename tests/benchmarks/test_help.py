"""Every benchmark script explains itself in ``--help`` and is listed in the README."""

from __future__ import annotations

import ast
import os
import subprocess
import sys
from pathlib import Path

import pytest

BENCHMARKS = Path(__file__).resolve().parents[2] / "benchmarks"
SCRIPTS = sorted(path.name for path in BENCHMARKS.glob("bench_*.py"))
COLUMNS = 80


@pytest.mark.long
@pytest.mark.parametrize("script", SCRIPTS)
def test_help_shows_the_whole_docstring_and_fits_a_terminal(script: str) -> None:
    path = BENCHMARKS / script
    done = subprocess.run(
        [sys.executable, str(path), "--help"],
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
        env=os.environ | {"COLUMNS": str(COLUMNS), "NO_COLOR": "1"},
    )
    assert done.returncode == 0, done.stderr
    usage, _, explanation = done.stdout.partition("\n\n")
    assert usage.startswith("usage: ")
    assert explanation.startswith(ast.get_docstring(ast.parse(path.read_text())))
    assert [line for line in explanation.splitlines() if len(line) > COLUMNS] == []


def test_the_readme_lists_every_script() -> None:
    lines = (BENCHMARKS / "README.md").read_text().splitlines()
    assert sorted(line.split("`")[1] for line in lines if line.startswith("| `bench_")) == SCRIPTS
