"""A child process that should run a release never runs today's code in its place."""

import os
import shutil
import subprocess
import sys

import pytest

from tests.compatibility.versions import importing_from
from tests.project.files import ROOT

pytestmark = pytest.mark.sockets

PACKAGES = ("trio_gossip", "transports/trio_gossip_transports")


@pytest.fixture
def release(tmp_path):
    """Return the folder of a stand-in for a release, whose packages print when imported."""
    folder = tmp_path / "a release"
    for package in PACKAGES:
        (folder / package).mkdir(parents=True)
        (folder / package / "__init__.py").write_text("print('released', __name__)")
    return folder


def run(code, program):
    return subprocess.run(
        [sys.executable, "-c", program],
        cwd=ROOT,
        env=os.environ | importing_from(code),
        capture_output=True,
        text=True,
        timeout=60,
    )


def test_a_child_that_starts_beside_todays_code_imports_the_release(release):
    done = run(release, "import trio_gossip, trio_gossip_transports")
    assert done.returncode == 0, done.stderr
    assert done.stdout == "released trio_gossip\nreleased trio_gossip_transports\n"


@pytest.mark.long
@pytest.mark.parametrize("package", PACKAGES)
def test_a_child_exits_if_todays_package_is_first_on_its_path(release, package):
    today = ROOT / package
    program = f"import sys; sys.path.insert(0, {str(today.parent)!r}); import {today.name}"
    done = run(release, program)
    assert done.returncode == 1
    assert f"must come from {release}, but Python found {today}" in done.stderr


@pytest.mark.long
@pytest.mark.parametrize("package", PACKAGES)
def test_a_child_exits_if_the_release_lacks_a_package(release, package):
    missing = release / package
    shutil.rmtree(missing)
    done = run(release, f"try: import {missing.name}\nexcept ImportError: pass")
    assert done.returncode == 1
    assert f"{missing.name} must come from {release}" in done.stderr
