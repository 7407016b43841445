"""``make test`` divides the files among its workers, and still runs each test once."""

import subprocess
import sys

import pytest

from tests.project.files import ROOT

pytestmark = [pytest.mark.long, pytest.mark.sockets]

FILES = [f"folder/test_{number}.py" for number in range(8)]

NOTES_ITS_RUN = """
def test_it():
    with open("runs", "a") as runs:
        print(__name__, file=runs)
"""

FAILS_AND_HANGS = """
import threading
from tests import quick_run

def test_fails():
    quick_run.HANG_SECONDS = 0.1
    assert False

def test_hangs():
    threading.Event().wait()
"""


@pytest.fixture
def run(tmp_path):
    """Provide a function that runs pytest with the plugin, in a project with these files."""

    def run(files, *arguments):
        (tmp_path / "pytest.ini").write_text(f'[pytest]\npythonpath = "{ROOT}"')
        (tmp_path / "folder").mkdir()
        for name, text in files.items():
            (tmp_path / name).write_text(text)
        plugins = ["--disable-plugin-autoload", "-p", "xdist", "-p", "tests.quick_run"]
        command = [sys.executable, "-m", "pytest", "-q", "-n", "2", *plugins, *arguments]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120)

    return run


def test_each_test_runs_once_whether_its_file_is_named_or_found(run, tmp_path):
    named = [f"test_named_{number}.py" for number in range(8)]
    done = run(dict.fromkeys([*FILES, *named], NOTES_ITS_RUN), "folder", *named)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "[100%]" in done.stdout
    runs = (tmp_path / "runs").read_text().split()
    assert len(runs) == len(set(runs)) == 16


def test_a_worker_that_dies_while_it_collects_fails_the_run(run):
    done = run(dict.fromkeys(FILES, NOTES_ITS_RUN) | {"test_dies.py": "import os; os._exit(1)"})
    assert done.returncode == pytest.ExitCode.TESTS_FAILED


def test_a_hung_test_fails_the_run_with_its_traceback_also_after_a_failure(run):
    done = run({"test_hang.py": FAILS_AND_HANGS})
    assert done.returncode == 1
    assert "in test_hangs" in done.stderr
    assert "2 failed" in done.stdout
