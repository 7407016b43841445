"""Calls between real processes of this version and of older ones."""

import json
import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.compatibility.mixed import PATIENCE
from tests.compatibility.versions import importing_from, unpack
from tests.project.files import ROOT

pytestmark = [pytest.mark.sockets, pytest.mark.long]

WITHOUT_FLOW_CONTROL = "0.3"
PROGRAM = Path(__file__).with_name("calling.py")
OWNING = Path(__file__).with_name("owning.py")


@pytest.fixture(scope="module")
def versions(tmp_path_factory):
    return {
        "old": unpack(WITHOUT_FLOW_CONTROL, tmp_path_factory.mktemp("old")),
        "0.7": unpack("0.7", tmp_path_factory.mktemp("released")),
        "0.13": unpack("0.13", tmp_path_factory.mktemp("without_deadlines")),
        "new": ROOT,
    }


@pytest.fixture
def start(versions):
    addresses = []

    def start(name, version, program=PROGRAM):
        code = versions[version]
        process = stack.enter_context(
            subprocess.Popen(
                [sys.executable, program, name, *addresses[:1]],
                env=os.environ | importing_from(code),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
        )
        stack.callback(process.kill)
        addresses.append(json.loads(process.stdout.readline()))
        return process

    with ExitStack() as stack:
        yield start


def send(process, *arguments):
    print(*arguments, file=process.stdin, flush=True)


def result(process):
    return json.loads(process.stdout.readline())


@pytest.mark.parametrize(
    ("ours", "theirs", "requests"),
    [("new", "old", 100), ("old", "new", 15)],  # an old caller rejects more calls locally
)
def test_large_payloads_pass_between_versions(start, ours, theirs, requests):
    caller = start("caller", ours)
    start("worker1", theirs)
    send(caller, "role=worker", requests, 2_000_000, 10)
    assert result(caller) == {"worker1": requests}
    responses = 100 if theirs == "new" else 30  # an old server drops more
    send(caller, "role=worker", responses, 10, 2_000_000)
    assert result(caller) == {"worker1": responses}


def test_an_old_caller_fails_over_while_a_member_drains(start):
    caller = start("caller", "old")
    leaving = start("worker1", "new")
    start("worker2", "new")
    send(caller, "name=worker1", 1, 10, 10)
    assert result(caller) == {"worker1": 1}
    send(caller, "role=worker", 500, 10, 10)
    leaving.stdin.close()
    assert leaving.wait(PATIENCE) == 0
    results = result(caller)
    assert results.pop("worker1", 0) + results.pop("worker2") == 500


def command(process, *arguments):
    send(process, *arguments)
    return result(process)


@pytest.mark.parametrize(
    ("calling", "owning", "expected"),
    [("0.7", "new", "owner"), ("new", "0.7", "owner"), ("new", "new", "caller")],
)
def test_an_owner_that_is_catching_up_is_passed_over_only_if_both_sides_are_upgraded(
    start, calling, owning, expected
):
    caller = start("caller", calling, OWNING)
    owner = start("owner", owning, OWNING)
    command(owner, "ready")
    assert command(caller, "call", "owner") == ["owner"]
    command(owner, "hold")
    assert command(caller, "call", "owner") == [expected]


def test_concurrent_calls_with_timeouts_pass_between_versions(start):
    members = {name: start(name, name) for name in ("0.13", "new")}
    for caller, server in (("0.13", "new"), ("new", "0.13")):
        for _ in range(2):  # before the server has accepted the connection, and afterwards
            assert command(members[caller], "timed", server, 50) == list(range(50))


def test_reliable_messages_pass_between_versions(start):
    members = {name: start(name, name) for name in ("old", "new")}
    for sender, receiver in (("old", "new"), ("new", "old")):
        for size in (0, 100, 1_000_000):
            send(members[sender], "send", receiver, 3, size)
            assert result(members[sender]) == 3
            send(members[receiver], "read", 3)
            assert result(members[receiver]) == [size] * 3
