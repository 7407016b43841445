"""mypy and pyright reject wrong requests, handlers and uses of results."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.project.files import ROOT

PLANTED = Path(__file__).with_name("planted.py")


@pytest.mark.long
@pytest.mark.parametrize(
    "command", [["mypy"], ["pyright", "--pythonpath", sys.executable]], ids=lambda each: each[0]
)
def test_a_type_checker_rejects_exactly_the_planted_mistakes(command):
    pytest.importorskip(command[0])
    done = subprocess.run(
        [sys.executable, "-m", *command, PLANTED],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    lines = enumerate(PLANTED.read_text().splitlines(), 1)
    planted = {number for number, line in lines if line.endswith("# mistake")}
    found = re.findall(r"planted\.py:(\d+)(?::\d+ -|:) error", done.stdout)
    assert set(map(int, found)) == planted, done.stdout + done.stderr
    assert len(planted) >= 10
