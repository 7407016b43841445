"""The examples of released versions, and their tests, pass unchanged against the current code."""

import os
import subprocess
import sys

import pytest

from tests.compatibility.versions import unpack, versions_since
from tests.project.files import ROOT
from tests.tiers import oldest_and_newest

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


# The example test of 0.1 and its program are byte for byte those of 0.2.
@pytest.mark.parametrize("version", ["0.2", "0.3"])
def test_the_example_tests_pass(tmp_path, version):
    assert " passed" in run(unpack(version, tmp_path, ["docs/examples"]), "-m", "pytest", "-q")


@pytest.mark.parametrize("part", ["--ignore=chat", "chat", "rolling_deploy"])
@pytest.mark.parametrize("version", oldest_and_newest(versions_since("0.6")))
def test_each_part_of_the_example_tests_passes(tmp_path, version, part):
    """Each part has its own ``pytest.ini``."""
    if part in ("chat", "rolling_deploy"):
        for package in ("fastapi", "httpx", "pytest_asyncio"):
            pytest.importorskip(package)
    assert " passed" in run(unpack(version, tmp_path, ["docs/examples"]), "-m", "pytest", part)


@pytest.mark.parametrize(
    ("version", "program"),
    [
        ("0.1", "first_cluster.py"),
        ("0.3", "first_cluster.py"),
        ("0.3", "keys_and_values.py"),
        ("0.3", "drive_engine.py"),
        ("0.6", "first_cluster.py"),
    ],
)
def test_the_example_programs_run(tmp_path, version, program):
    assert run(unpack(version, tmp_path, ["docs/examples"]), program)
