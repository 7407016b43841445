"""A missing program fails the checks of a release, and CI lists what it has skipped."""

import os
import shutil
import subprocess
import sys

import pytest

from tests import system_programs
from tests.needs import need
from tests.project.files import ROOT
from tests.system_programs import BY_NAME, REQUIRE_VARIABLE, Program

TOOLS = ("bash", "dirname", "env", "make", "sh", "timeout", "uname")


class BareMachine:
    """A machine whose PATH has only a few tools, and stubs."""

    def __init__(self, folder):
        self.folder = folder
        for tool in TOOLS:
            (folder / tool).symlink_to(shutil.which(tool))
        (folder / "python3").symlink_to(os.path.realpath(sys.executable))
        self.stub("sudo", 'shift; exec "$@"')
        self.stub("apt-get", "echo the archive is down >&2; exit 100")

    def stub(self, program, script):
        path = self.folder / program
        path.unlink(missing_ok=True)  # or the script would replace the tool behind a link
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o755)

    def run(self, *command, **variables):
        variables["PATH"] = str(self.folder)
        return subprocess.run(
            command, cwd=ROOT, env=variables, capture_output=True, text=True, timeout=60
        )


@pytest.fixture
def machine(tmp_path):
    if shutil.which("make") is None:
        pytest.skip("needs make")
    return BareMachine(tmp_path)


@pytest.mark.parametrize(
    ("required", "outcome"), [("", pytest.skip.Exception), ("1", pytest.fail.Exception)]
)
def test_a_test_without_its_program_is_skipped_or_fails(monkeypatch, required, outcome):
    monkeypatch.setitem(BY_NAME, "Redis", Program("Redis", lambda: False, ""))
    monkeypatch.setitem(BY_NAME, "Serf", Program("Serf", lambda: True, ""))
    monkeypatch.setenv(REQUIRE_VARIABLE, required)
    # A skip that escaped would not fail this test.
    with pytest.raises((pytest.skip.Exception, pytest.fail.Exception)) as ended:
        need("Serf", "Redis")
    assert ended.type is outcome
    assert str(ended.value).endswith("needs Redis")


def test_an_unavailable_package_does_not_keep_the_others_from_being_installed(monkeypatch):
    installed = {"present"}

    def run_apt(seconds, command, *arguments):
        if "unavailable" in arguments:
            return False
        assert "present" not in arguments
        installed.update(arguments)
        return True

    def program(name):
        return Program(name, lambda: name in installed, "some tests", packages=name)

    monkeypatch.setattr(system_programs, "run_apt", run_apt)
    programs = [program("present"), program("unavailable"), program("available")]
    system_programs.install(programs, archive_seconds=1)
    with pytest.raises(SystemExit) as stop:
        system_programs.require(programs)
    assert stop.value.code.splitlines()[1:] == ["  unavailable (Debian: unavailable): some tests"]
    system_programs.require([programs[0], programs[2]])


@pytest.mark.long
def test_the_checks_of_a_release_name_a_missing_program_before_their_first_test(machine):
    done = machine.run("make", "release-check", "MAKE=echo the tests begin")
    assert done.returncode != 0
    assert "the archive is down" in done.stdout
    assert "Redis (Debian: redis-server)" in done.stderr
    assert "the tests begin" not in done.stdout


@pytest.mark.long
def test_the_checks_of_a_release_let_no_test_skip_its_program(machine):
    recipe = machine.run("make", "--dry-run", "release-check", "MAKE=echo").stdout
    assert f"{REQUIRE_VARIABLE}=1 echo" in recipe


@pytest.mark.long
@pytest.mark.skipif(not (ROOT / ".ci").exists(), reason="a source archive has no CI scripts")
def test_ci_passes_without_a_program_and_ends_with_what_it_has_skipped(machine):
    machine.stub("id", "echo 1000")
    machine.stub("git", "echo false")
    machine.stub("make", "")
    machine.stub("chromium", "")
    done = machine.run(ROOT / ".ci/run")
    assert done.returncode == 0, done.stderr
    _, last_lines = done.stdout.rsplit("after the start", 1)
    assert "Redis" in last_lines
    assert "Chromium" not in last_lines


@pytest.mark.long
@pytest.mark.parametrize(("required", "status"), [("", 0), ("1", 1)])
def test_make_windows_without_its_programs_is_skipped_or_fails(machine, required, status):
    machine.stub("realpath", "")
    done = machine.run(ROOT / "tests/windows/run.sh", "python", "folder", REQUIRE_PROGRAMS=required)
    assert "make windows is skipped" in done.stdout
    assert done.returncode == status
