"""The command as PID 1, as in a container without an init process."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.cli.processes import AS_PROCESS_1, PATIENCE, environment, needs_containers

pytestmark = needs_containers


def run_first(code, *arguments):
    command = [*AS_PROCESS_1, sys.executable, "-c", code, *arguments]
    return subprocess.run(
        command,
        env=environment(),
        capture_output=True,
        text=True,
        timeout=2 * PATIENCE,
        check=False,
    )


ORPHANS = """
import os, subprocess, sys
from trio_gossip.cli.first_process import fork_if_pid_1

fork_if_pid_1()
left = subprocess.run(["sh", "-c", "sleep 0.1 >&2 & echo $!"], stdout=subprocess.PIPE)
while os.path.exists(f"/proc/{int(left.stdout)}"):  # also while it is a zombie
    pass
own = subprocess.run(["sh", "-c", "exit 7"])
sys.exit(own.returncode)
"""


@pytest.mark.long
def test_orphans_are_reaped_and_own_children_are_not():
    done = run_first(ORPHANS)
    assert (done.returncode, done.stderr) == (7, "")


EARLY = """
import os, signal, sys, time

class Signal:
    def find_spec(self, name, path=None, target=None):
        if name == "click":
            os.kill(1, getattr(signal, sys.argv.pop()))
            time.sleep(600)

sys.meta_path.insert(0, Signal())
from trio_gossip.cli import main
main()
"""


@pytest.mark.long
@pytest.mark.parametrize(("name", "code"), [("SIGTERM", 143), ("SIGHUP", 129), ("SIGINT", 130)])
def test_a_signal_during_imports_terminates_pid_1(name, code):
    assert run_first(EARLY, "agent", "--bind", "127.0.0.1:0", name).returncode == code
