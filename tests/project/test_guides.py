"""Each program in the manual's guides prints the output that its page shows."""

import subprocess
import sys

import pytest

from tests.project.files import ROOT, project_files

GUIDES = ROOT / "docs" / "examples" / "guides"
OUTPUTS = sorted(GUIDES.glob("*.out"))


@pytest.mark.long
@pytest.mark.parametrize("output", OUTPUTS, ids=lambda path: path.stem)
def test_the_program_prints_the_documented_output(output, tmp_path):
    command = [sys.executable, str(output.with_suffix(".py"))]
    done = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout == output.read_text()


def test_every_program_and_output_is_shown_in_a_page():
    pages = "".join(page.read_text() for page in project_files(ROOT / "docs", ".rst"))
    for output in OUTPUTS:
        assert f"examples/guides/{output.name}" in pages
        assert f"examples/guides/{output.stem}.py" in pages
