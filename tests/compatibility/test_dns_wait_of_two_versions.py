"""The wait for DNS's cache beside a neighbour of a version whose question names no seed."""

import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.compatibility.mixed import PATIENCE, lasting_port
from tests.compatibility.versions import importing_from, unpack
from tests.project.files import ROOT

pytestmark = [pytest.mark.sockets, pytest.mark.long]

PROGRAM = Path(__file__).with_name("stale_name_member.py")


@pytest.fixture(scope="module")
def versions(tmp_path_factory):
    return {"old": unpack("0.12", tmp_path_factory.mktemp("old")), "new": ROOT}


@pytest.fixture
def start(versions):
    def start(name, version, seeds, *, patience):
        """Return a process and its address, once it is ready."""
        code = versions[version]
        process = stack.enter_context(
            subprocess.Popen(
                [sys.executable, PROGRAM, name, str(patience), *seeds],
                env=os.environ | importing_from(code),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                text=True,
            )
        )
        stack.callback(process.kill)
        address = process.stdout.readline().strip()
        assert address, process.stderr.read()
        return process, address

    with ExitStack() as stack:
        yield start


@pytest.mark.parametrize(("neighbour", "worker"), [("old", "new"), ("new", "old")])
@pytest.mark.parametrize("seed_host", ["pods", "127.0.0.1"])
def test_any_established_neighbour_ends_the_wait(start, neighbour, worker, seed_host):
    port = lasting_port()
    _, address = start("neighbour", neighbour, [f"{seed_host}:{port}"], patience=0.1)
    # Only the neighbour can make this worker ready before the program gives up.
    start("worker", worker, [f"pods:{port}", address], patience=600)


def test_the_same_program_waits_if_both_are_of_this_version(start):
    port = lasting_port()
    _, address = start("neighbour", "new", [f"127.0.0.1:{port}"], patience=0.1)
    worker, _ = start("worker", "new", [f"pods:{port}", address], patience=3)
    _, log = worker.communicate(timeout=PATIENCE)
    assert "may be out of date" in log
