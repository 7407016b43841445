"""Generator of the program output that the manual shows. Run ``python docs/_ext/outputs.py``.

It writes ``docs/reference/api/index.rst`` and the files in ``docs/testing/output``, which the pages
copy: run ``python -m tests.project.copies`` afterwards. A test runs everything again and compares
the results.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from overview import PAGE, overview

DOCS = Path(__file__).resolve().parent.parent
EXAMPLES = DOCS / "examples"
OUTPUT = DOCS / "testing" / "output"

PROGRAMS = ("crash_one", "how_long", "own_checker", "play_scenario")
"""Programs whose standard output is shown."""

HAPPY = ("FIRST", "-k", "every_key")
PARTITION = ("FIRST", "-k", "in_a_partition")
SEEDS = ("MAJORITY", "-k", "short_outage", "--gossip-seeds=20", "--tb=no")
REPLAY = ("MAJORITY", "-k", "short_outage", "--gossip-seed=3")
STORY = ("CAREFUL", "test_forgotten_flush.py", "--runxfail")

TESTS = {"happy": HAPPY, "partition": PARTITION, "seeds": SEEDS, "replay": REPLAY, "story": STORY}
"""The pytest runs to show: the version of the work distributor under test, then the arguments."""


def program(name: str) -> str:
    """Run an example program and return its output."""
    return _run([str(EXAMPLES / f"{name}.py")], EXAMPLES)


def tests(version: str, *arguments: str) -> str:
    """Run the work distributor's tests, or a file among the arguments, in a separate folder."""
    with tempfile.TemporaryDirectory() as folder:
        home = Path(folder) / "example"
        home.mkdir()
        files = [argument for argument in arguments if argument.endswith(".py")]
        for name in ("pytest.ini", "work_distributor.py", *files):
            shutil.copy(EXAMPLES / name, home)
        text = (EXAMPLES / "test_work_distributor.py").read_text()
        assert text.count("return CAREFUL") == 1
        text = text.replace("return CAREFUL", f"return {version}")
        (home / "test_work_distributor.py").write_text(text)
        command = ["-m", "pytest", "-q", "-p", "no:cacheprovider", "-p", "no:randomly"]
        return _run([*command, *arguments], home)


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
    for name, (version, *arguments) in TESTS.items():
        (OUTPUT / f"{name}.txt").write_text(tests(version, *arguments))


if __name__ == "__main__":
    main()
