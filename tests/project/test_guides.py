"""Each program in the manual's guides prints the output that is recorded beside it."""

import re
import runpy
import subprocess
import sys

import pytest

from tests.project.files import ROOT, project_files
from tests.tiers import first_in_ci

GUIDES = ROOT / "docs" / "examples" / "guides"
OUTPUTS = sorted(GUIDES.glob("*.out"))
OTHER_LOOP = re.compile(r"(?P<loop>\w+)\.run\(.+\)  # or (?P<call>(?P<other>\w+)\.run\(.+\))$")
ON_BOTH_LOOPS = [
    path for path in sorted(GUIDES.glob("*.py")) if OTHER_LOOP.search(path.read_text())
]


@pytest.mark.long
@pytest.mark.parametrize("output", OUTPUTS, ids=lambda path: path.stem)
def test_the_program_prints_the_documented_output(output, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    runpy.run_path(str(output.with_suffix(".py")), run_name="__main__")
    assert capsys.readouterr().out == output.read_text()


@pytest.mark.long
@pytest.mark.parametrize("program", first_in_ci(1, ON_BOTH_LOOPS), ids=lambda path: path.stem)
def test_the_program_prints_the_same_on_the_other_loop(program, tmp_path):
    text = program.read_text()
    found = OTHER_LOOP.search(text)
    assert {found["loop"], found["other"]} == {"trio", "asyncio"}
    text = text.replace(f"import {found['loop']}\n", f"import {found['other']}\n")
    changed = tmp_path / program.name
    changed.write_text(text.replace(found[0], found["call"]))
    printed = subprocess.check_output(
        [sys.executable, changed], cwd=tmp_path, text=True, timeout=120
    )
    assert printed == program.with_suffix(".out").read_text()


@pytest.mark.long
def test_a_program_that_only_starts_its_loop_names_the_other_one():
    for program in GUIDES.glob("*.py"):
        used = set(re.findall(r"\b(?:trio|asyncio)\.(\w+)", program.read_text()))
        assert (used == {"run"}) == (program in ON_BOTH_LOOPS), program.name


def test_a_page_links_to_every_program():
    pages = "".join(page.read_text() for page in project_files(ROOT / "docs", ".md"))
    for output in OUTPUTS:
        assert f"examples/guides/{output.stem}.py" in pages
