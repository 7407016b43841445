"""The Makefile and the CI script on machines that differ from ours. Stubs play those machines."""

import os
import shutil
import subprocess

import pytest

from tests.compatibility.versions import REQUIRE_VARIABLE
from tests.project.files import ROOT

pytestmark = pytest.mark.skipif(shutil.which("make") is None, reason="needs make")
needs_ci_scripts = pytest.mark.skipif(
    not (ROOT / ".ci").exists(), reason="a source archive has no CI scripts"
)

PYTHON_WITHOUT_PIP = """
[ "$2" = venv ] || exit 0
mkdir -p "$3/bin"
touch "$3/bin/python"
exit 1
"""
"""Debian's Python without the package python3-venv, which fails halfway through an environment."""


class Machine:
    """A checkout without an environment, whose folder also holds the stubs of programs."""

    def __init__(self, folder):
        self.folder = folder
        for name in ("Makefile", "pyproject.toml", "constraints.txt"):
            shutil.copy(ROOT / name, folder)

    def stub(self, program, script):
        path = self.folder / program
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o755)

    def run(self, *command):
        # No other variables, because the make that runs this test exports its own arguments.
        variables = {"PATH": f"{self.folder}{os.pathsep}{os.environ['PATH']}"}
        return subprocess.run(
            command, cwd=self.folder, env=variables, capture_output=True, text=True, timeout=60
        )


@pytest.fixture
def machine(tmp_path):
    return Machine(tmp_path)


@pytest.mark.parametrize(("system", "is_portable"), [("Linux", False), ("Darwin", True)])
def test_only_off_linux_make_test_announces_and_runs_the_portable_selection(
    machine, system, is_portable
):
    machine.stub("uname", f"echo {system}")
    recipe = machine.run("make", "--dry-run", "test").stdout
    pytest_command = recipe.splitlines()[-1]
    assert ("only the portable selection" in recipe) == is_portable
    assert ("@tests/portable.txt" in pytest_command) == is_portable


def test_an_environment_whose_creation_failed_is_created_again(machine):
    machine.stub("python3", PYTHON_WITHOUT_PIP)
    assert machine.run("make", "demo").returncode != 0
    machine.stub("other-python", '[ "$2" != venv ] || touch "$3/bin/pip"')
    assert machine.run("make", ".venv/bin/pip", "PYTHON=other-python").returncode == 0
    assert os.listdir(machine.folder / ".venv/bin") == ["pip"]  # nothing of the first Python


@pytest.mark.parametrize(("files", "is_created"), [("python", True), ("python pip", False)])
def test_an_environment_is_complete_only_with_pip(machine, files, is_created):
    """Ctrl-C can interrupt the creation, too."""
    programs = machine.folder / ".venv/bin"
    programs.mkdir(parents=True)
    for name in files.split():
        (programs / name).touch()
    assert ("python3 -m venv" in machine.run("make", "--dry-run", "demo").stdout) == is_created


@needs_ci_scripts
@pytest.mark.parametrize(("uid", "obstacle"), [(1000, "only root"), (0, "could not be cloned")])
def test_ci_says_why_it_cannot_be_a_stranger_and_runs_the_command_once(machine, uid, obstacle):
    machine.stub("id", f"echo {uid}")
    machine.stub("git", "exit 1")
    done = machine.run(ROOT / ".ci/as-stranger", "sh", "-c", "echo tested; exit 3")
    notice, *output = done.stdout.splitlines()
    assert obstacle in notice
    assert output == ["tested"]
    assert done.returncode == 3


@pytest.mark.long
@needs_ci_scripts
@pytest.mark.parametrize(("is_shallow", "value"), [("false", "1"), ("true", "")])
def test_ci_requires_the_old_versions_unless_the_clone_is_shallow(machine, is_shallow, value):
    machine.stub("id", "echo 1000")
    # Without these two, the script installs nothing.
    machine.stub("sudo", "exit 1")
    machine.stub("apt-get", "exit 1")
    machine.stub("git", f"echo {is_shallow}")
    machine.stub("make", f'echo "$*: ${REQUIRE_VARIABLE}"')
    output = machine.run(ROOT / ".ci/run").stdout.splitlines()
    assert f"demo test: {value}" in output
    (long_tests,) = (line for line in output if "test-long" in line and "finished" not in line)
    assert long_tests.endswith(f": {value}")


@pytest.mark.long
@needs_ci_scripts
@pytest.mark.parametrize("target", ["lint", "demo", "test-long"])
def test_ci_fails_if_one_of_the_checks_that_run_at_once_fails(machine, target):
    machine.stub("id", "echo 1000")
    machine.stub("sudo", "exit 1")
    machine.stub("apt-get", "exit 1")
    machine.stub("make", f'for each; do [ "$each" != {target} ] || exit 3; done')
    assert machine.run(ROOT / ".ci/run").returncode == 3
