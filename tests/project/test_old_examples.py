"""The examples of released versions, and their tests, pass unchanged against the current code."""

import os
import subprocess
import sys

import pytest

from tests.project.mixed import ROOT, unpack

pytestmark = [pytest.mark.long, pytest.mark.sockets]


def run(folder, *arguments):
    done = subprocess.run(
        [sys.executable, *arguments],
        cwd=folder / "docs" / "examples",
        env=os.environ | {"PYTHONPATH": f"{ROOT}{os.pathsep}{ROOT / 'transports'}"},
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


# The example test of c75463d and its program are byte for byte those of ceea515.
@pytest.mark.parametrize("commit", ["ceea515", "c5995c5"])
def test_the_example_tests_pass(tmp_path, commit):
    assert " passed" in run(unpack(commit, tmp_path, ["docs/examples"]), "-m", "pytest", "-q")


@pytest.mark.parametrize("part", ["--ignore=chat", "chat", "rolling_deploy"])
def test_the_example_tests_of_0_6_pass(tmp_path, part):
    """Each part has its own ``pytest.ini``."""
    assert " passed" in run(unpack("6fd2cc7", tmp_path, ["docs/examples"]), "-m", "pytest", part)


@pytest.mark.parametrize("part", ["--ignore=chat", "chat", "rolling_deploy"])
def test_the_example_tests_of_0_7_pass(tmp_path, part):
    assert " passed" in run(unpack("731bfc7", tmp_path, ["docs/examples"]), "-m", "pytest", part)


@pytest.mark.parametrize("part", ["--ignore=chat", "chat", "rolling_deploy"])
def test_the_example_tests_of_0_8_pass(tmp_path, part):
    assert " passed" in run(unpack("eeae6e2", tmp_path, ["docs/examples"]), "-m", "pytest", part)


@pytest.mark.parametrize(
    ("commit", "program"),
    [
        ("c75463d", "first_cluster.py"),
        ("c5995c5", "first_cluster.py"),
        ("c5995c5", "keys_and_values.py"),
        ("c5995c5", "drive_engine.py"),
        ("6fd2cc7", "first_cluster.py"),
    ],
)
def test_the_example_programs_run(tmp_path, commit, program):
    assert run(unpack(commit, tmp_path, ["docs/examples"]), program)
