"""A store knows a job by its enum's label, whichever version has written it."""

import os
import subprocess
import sys

import pytest

from tests.compatibility.versions import importing_from, unpack
from tests.project.files import ROOT

pytestmark = [pytest.mark.sockets, pytest.mark.long]

PROGRAM = """
import enum, sys
from trio_gossip import start_member

class Names(str, enum.Enum):
    SCHEMA = "schema-7"
    WEB = "web"

tags = {"role": Names.WEB}
with start_member("a", "127.0.0.1:0", tags=tags, store=sys.argv[1]) as member:
    member.run_once(Names.SCHEMA, print, "migrated", tag=tags)
"""


def test_a_job_that_0_14_has_finished_under_an_enum_does_not_run_again(tmp_path):
    def run(code):
        command = [sys.executable, "-c", PROGRAM, tmp_path / "store.db"]
        env = os.environ | importing_from(code)
        return subprocess.run(
            command, env=env, capture_output=True, text=True, check=True, timeout=300
        )

    assert run(unpack("0.14", tmp_path / "old")).stdout == "migrated\n"
    today = run(ROOT)
    assert today.stdout == ""
    assert "pass the text 'Names.SCHEMA'" in today.stderr
