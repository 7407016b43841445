"""Generator of the program output that the manual shows. Run ``python docs/_ext/outputs.py``.

It writes ``docs/reference/api/index.rst``, the report in the README, and the files in
``docs/testing/output``, which the pages copy: run ``python -m tests.project.copies`` afterwards.
Tests run everything again and compare the results.
"""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

from overview import PAGE, overview

DOCS = Path(__file__).resolve().parent.parent
README = DOCS.parent / "README.md"
EXAMPLES = DOCS / "examples"
OUTPUT = DOCS / "testing" / "output"

PROGRAMS = ("crash_one", "how_long", "own_checker", "play_scenario")
"""Programs whose standard output is shown."""

BUGS = {"first_bug": "Office", "second_bug": "RereadingOffice"}
"""The reports that the walkthrough shows, each with its version of the box office."""

STORY_LINES = 8
"""Number of lines that the walkthrough shows of a story."""


def program(name: str) -> str:
    """Run an example program and return its output."""
    return _run([str(EXAMPLES / f"{name}.py")], EXAMPLES)


def example(name: str, old: str = "", new: str = "") -> dict[str, str]:
    """Return an example's file for :func:`run_pytest`, with one text replaced if it is given."""
    text = (EXAMPLES / name).read_text()
    assert not old or text.count(old) == 1
    return {name: text.replace(old, new)}


def box_office(version: str) -> dict[str, str]:
    """Return the files of the walkthrough, with the tests set to a version of the program."""
    tests = example("test_box_office.py", "box_office.CarefulOffice", f"box_office.{version}")
    return example("box_office.py") | tests


def run_pytest(files: dict[str, str], command: str) -> str:
    """Run a command of pytest in a folder that has only some files, given by name and text."""
    with tempfile.TemporaryDirectory() as folder:
        home = Path(folder) / "example"
        home.mkdir()
        for name, text in (example("pytest.ini") | files).items():
            (home / name).write_text(text)
        options = ["-q", "-p", "no:cacheprovider", "-p", "no:randomly"]
        return _run(["-m", *shlex.split(command), *options], home)


def story() -> str:
    """Return the report of the test that forgets its flush."""
    return run_pytest(example("test_forgotten_flush.py"), "pytest --runxfail")


def search(version: str) -> str:
    """Search a version of the box office with the walkthrough's command, and return the excerpt."""
    (command,) = _blocks((DOCS / "testing" / "example.md").read_text(), "sh")
    return excerpt(run_pytest(box_office(version), command), STORY_LINES)


def excerpt(output: str, story_lines: int = 0) -> str:
    """Return the lines to show of a failure under random faults, with dots for the others.

    These are the result of shrinking, if any, the error, the story's last faults and notes, and the
    list of the random faults.
    """
    assert "\nthe random faults:\n" in output, f"no seed has failed:\n{output}"
    report = output.rpartition("= shrunk: ")[2]
    lines = re.findall(r"(?m)^the test fails with .+", report)
    lines += ["...", re.search(r"(?m)^E .+", report)[0], "..."]
    if story_lines:
        # The lines that begin with dots stay, because they may stand for further notes.
        lines += re.findall(r"(?m)^ +(?:[\d.]+ (?:fault|note) |\.\.\. ).+", report)[-story_lines:]
    lines.append(re.search(r"(?ms)^the random faults:$.+?^to replay: .+?$", report)[0])
    return "\n".join(lines) + "\n"


def with_current_report(readme: str) -> str:
    """Return the README with the report that its test and its command give now."""
    section = readme.partition("\n## Test with it\n")[2].partition("\n## ")[0]
    (test,) = _blocks(section, "python")
    (command,) = _blocks(section, "sh")
    (old,) = _blocks(section, "text")
    new = excerpt(run_pytest({command.split()[1]: test}, command))
    return readme.replace(f"```text\n{old}```", f"```text\n{new}```")


def _blocks(page: str, language: str) -> list[str]:
    return re.findall(rf"```{language}\n(.+?)```", page, re.DOTALL)


def _run(command: list[str], folder: Path) -> str:
    done = subprocess.run(  # noqa: S603 - our own examples
        [sys.executable, *command],
        cwd=folder,
        capture_output=True,
        text=True,
        check=False,
        env={"COLUMNS": "100", "PATH": "", "PYTHONDONTWRITEBYTECODE": "1", "NO_COLOR": "1"},
    )
    assert done.returncode in (0, 1), done.stderr
    return plain(done.stdout)


def plain(text: str) -> str:
    """Remove the unstable parts of output: durations, memory addresses and log line numbers."""
    text = re.sub(r" in \d+\.\d+s(?: \(\d+:\d+:\d+\))?", "", text)
    text = re.sub(r" at 0x[0-9a-f]+", "", text)
    text = re.sub(r"(trio_gossip\S*:\w+\.py):\d+", r"\1", text)
    return "\n".join(line.rstrip() for line in text.strip().splitlines()) + "\n"


def main() -> None:
    """Regenerate all files."""
    PAGE.write_text(overview())
    OUTPUT.mkdir(parents=True, exist_ok=True)
    for name in PROGRAMS:
        (OUTPUT / f"{name}.txt").write_text(program(name))
    (OUTPUT / "story.txt").write_text(story())
    for name, version in BUGS.items():
        (OUTPUT / f"{name}.txt").write_text(search(version))
    README.write_text(with_current_report(README.read_text()))


if __name__ == "__main__":
    main()
