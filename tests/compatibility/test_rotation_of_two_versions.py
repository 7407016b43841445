"""Three real processes, one of version 0.8, remove their key as leaked."""

import json
import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.compatibility.mixed import HOST, lasting_port
from tests.compatibility.versions import importing_from, unpack
from tests.project.files import ROOT
from trio_gossip_transports import Key, Keyring

pytestmark = [pytest.mark.sockets, pytest.mark.long]

PROGRAM = Path(__file__).with_name("rotating_member.py")


def test_a_rotation_with_a_member_of_0_8_fails_at_most_its_first_calls(tmp_path):
    old_key = Key.generate()
    codes = {"a": ROOT, "b": ROOT, "old": unpack("0.8", tmp_path / "0.8")}
    processes = {}
    seeds = []

    def command(name, line):
        print(line, file=processes[name].stdin, flush=True)
        return json.loads(processes[name].stdout.readline())

    with ExitStack() as stack:
        for name, code in codes.items():
            Keyring([old_key]).save(tmp_path / f"{name}.keys")
            port = lasting_port()
            process = subprocess.Popen(
                [sys.executable, PROGRAM, name, f"{name}.keys", str(port), *seeds],
                cwd=tmp_path,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                env=os.environ | importing_from(code),
            )
            processes[name] = stack.enter_context(process)
            stack.callback(process.kill)
            assert process.stdout.readline() == "null\n"
            seeds.append(f"{HOST}:{port}")
        for name in codes:
            for peer in codes:
                command(name, f"meet {peer}")

        clean = {"unconfirmed": [], "failed": []}
        assert [command(name, "talk before") for name in codes] == [clean] * 3
        command("a", "rotate a.keys")
        assert [command(name, "talk after") for name in ("a", "b")] == [clean] * 2
        of_old = command("old", "talk after")
        assert of_old["unconfirmed"] == []
        assert all(attempt == 1 for _, attempt in of_old["failed"])

        written = sorted(f"{when} {name}" for when in ("before", "after") for name in codes)
        assert [command(name, "list tokens") for name in codes] == [written] * 3
    rings = {Keyring.load(tmp_path / f"{name}.keys").list() for name in codes}
    assert len(rings) == 1
    assert old_key not in rings.pop()
