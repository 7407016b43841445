"""The examples of the previous release, and their tests, pass unchanged against today's code."""

import os
import subprocess
import sys

import pytest

from tests.compatibility.versions import unpack
from tests.project.files import ROOT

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


@pytest.mark.parametrize("part", ["--ignore=chat", "chat", "rolling_deploy"])
def test_each_part_of_the_example_tests_passes(tmp_path, part):
    """Each part has its own ``pytest.ini``."""
    if part in ("chat", "rolling_deploy"):
        for package in ("fastapi", "httpx", "pytest_asyncio"):
            pytest.importorskip(package)
    folder = unpack(tmp_path, ["docs/examples"])
    assert " passed" in run(folder, "-m", "pytest", part)


@pytest.mark.parametrize("program", ["first_cluster.py", "drive_engine.py"])
def test_the_example_programs_run(tmp_path, program):
    assert run(unpack(tmp_path, ["docs/examples"]), program)
