"""Run the previous release's quick tests against today's source: ``make test-previous``.

Today's tests change with the code, so they can miss that a released program has stopped working.
Arguments are passed on to pytest, and the exit code is pytest's.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.compatibility.versions import PREVIOUS, PREVIOUS_COMMIT, read_history
from tests.project.files import ROOT

SOURCE_FOLDERS = ("trio_gossip", "transports")


def check_out(folder):
    """Fill ``folder`` with the previous release, but with the source of the working tree."""
    # A clone and not an archive, because some tests read the history or the list of tracked files.
    read_history("clone", "--shared", "--no-checkout", ROOT, folder)
    read_history("-C", folder, "checkout", "--detach", PREVIOUS_COMMIT)
    for name in SOURCE_FOLDERS:
        shutil.rmtree(folder / name)
        shutil.copytree(ROOT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__"))
    read_history("-C", folder, "add", *SOURCE_FOLDERS)


def run_quick_tests(folder, arguments):
    """Run the quick tests in ``folder``, list those that fail, and return the exit code."""
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "-rfE"]
    command += ["-m", "not slow and not long and not peers"]
    # One test file that imports a renamed private name must not hide the results of all others.
    command += ["--continue-on-collection-errors"]
    # Child processes would otherwise import today's `tests` through the editable installation.
    paths = os.pathsep.join([str(folder), str(folder / "transports")])
    variables = os.environ | {"PYTHONPATH": paths}
    return subprocess.run([*command, *arguments], cwd=folder, env=variables).returncode


def main(arguments):
    with tempfile.TemporaryDirectory(prefix=f"trio-gossip-{PREVIOUS}-") as name:
        folder = Path(name)
        try:
            check_out(folder)
        except (pytest.skip.Exception, pytest.fail.Exception) as error:
            return f"cannot check out {PREVIOUS}: {error}"
        return run_quick_tests(folder, arguments)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
