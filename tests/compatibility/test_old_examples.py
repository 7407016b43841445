"""The examples of the previous release, and their tests, pass unchanged against today's code.

Other tests run each of today's example tests. So CI runs an old one only if its code differs.
"""

import os
import re
import subprocess
import sys

import pytest

from tests.compatibility.versions import PREVIOUS_COMMIT, read_history, unpack
from tests.project.files import ROOT

pytestmark = [pytest.mark.long, pytest.mark.sockets]

EXAMPLES = "docs/examples"


def run(folder, *arguments):
    done = subprocess.run(
        [sys.executable, *arguments],
        cwd=folder / EXAMPLES,
        env=os.environ | {"PYTHONPATH": f"{ROOT}{os.pathsep}{ROOT / 'transports'}"},
        capture_output=True,
        text=True,
        timeout=600,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def changed_files(folder):
    """Return the paths within a folder of the files that differ from the previous release."""
    listed = read_history(
        "diff", "--name-only", "--no-renames", f"--relative={folder}", PREVIOUS_COMMIT
    )
    return set(listed.decode().splitlines())


def files_used_by(module):
    """Return the names of a module's file, and of the files beside it that it imports."""
    used = {module.name}
    for name in re.findall(r"(?m)^ *(?:from|import) (\w+)", module.read_text("utf-8")):
        imported = module.with_name(f"{name}.py")
        if imported.exists():
            used |= files_used_by(imported)
    return used


@pytest.mark.slow
def test_all_example_tests_pass(tmp_path):
    assert " passed" in run(unpack(tmp_path, [EXAMPLES]), "-m", "pytest")


def test_the_changed_example_tests_pass(tmp_path):
    """All are collected, and one always runs, which shows that their ``pytest.ini`` works."""
    folder = unpack(tmp_path, [EXAMPLES])
    changed = changed_files(EXAMPLES)
    chosen = ["test_nightly_job.py"]
    for module in (folder / EXAMPLES).glob("test_*.py"):
        if changed & files_used_by(module):
            chosen.append(module.name)
    assert " passed" in run(folder, "-m", "pytest", "-k", " or ".join(chosen))


@pytest.mark.parametrize("application", ["chat", "rolling_deploy"])
def test_the_tests_of_an_application_pass(tmp_path, application):
    """Each has its own ``pytest.ini``."""
    if not changed_files(f"{EXAMPLES}/{application}"):
        pytest.skip("the example has not changed since the previous release")
    for package in ("fastapi", "httpx", "pytest_asyncio"):
        pytest.importorskip(package)
    assert " passed" in run(unpack(tmp_path, [EXAMPLES]), "-m", "pytest", application)


@pytest.mark.parametrize("program", ["first_cluster.py", "drive_engine.py"])
def test_the_example_programs_run(tmp_path, program):
    assert run(unpack(tmp_path, [EXAMPLES]), program)
