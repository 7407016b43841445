"""Workers of two versions on one HTTP address read each other's figures."""

import json
import os
import subprocess
import sys
import time
import urllib.request
from contextlib import ExitStack, contextmanager

import pytest

from tests.compatibility.mixed import PATIENCE, lasting_port
from tests.compatibility.versions import importing_from, unpack
from tests.project.files import ROOT
from tests.web.live_page import TOKEN

pytestmark = [pytest.mark.long, pytest.mark.sockets]


PROGRAM = """
import sys
import trio_gossip

name, http = sys.argv[1:]
with trio_gossip.start_member(name, "127.0.0.1:0", http=http) as member:
    member.answers_json("echo")(lambda value: value)
    member.ask_json(name, "echo", 1)
    if name == "unfit":
        try:
            member.ask(name, trio_gossip.Call("echo", str, int), "text")
        except trio_gossip.AnswerError:
            pass
    print(trio_gossip.__file__, flush=True)
    sys.stdin.read()
"""


@contextmanager
def worker(name, code, http, token=TOKEN):
    with subprocess.Popen(
        [sys.executable, "-c", PROGRAM, name, http],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        env=os.environ | importing_from(code) | {"TRIO_GOSSIP_HTTP_TOKEN": token},
    ) as process:
        assert any(line.startswith(str(code)) for line in process.stdout)
        yield process


def get_calls(http, token):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    opener.addheaders = [("Authorization", f"Bearer {token}")]
    with opener.open(f"http://{http}/calls", timeout=PATIENCE) as response:
        return json.load(response)


def table_of_two_workers(http):
    deadline = time.monotonic() + PATIENCE
    while True:
        table = get_calls(http, TOKEN)
        if len(table["workers"]) == 2:
            return table
        assert time.monotonic() < deadline, table


@pytest.mark.parametrize("names", [("old", "new"), ("new", "old")], ids="-then-".join)
def test_either_version_serves_the_figures_of_both(names, tmp_path):
    codes = {"old": unpack(tmp_path), "new": ROOT}
    http = f"127.0.0.1:{lasting_port()}"
    with ExitStack() as stack:
        for name in names:
            stack.enter_context(worker(name, codes[name], http))
        table = table_of_two_workers(http)
    assert (table["workers"], table["missing"]) == (list(names), [])
    assert [row["is_failing"] for row in table["calls"]] == [False, False]
    for row in table["calls"]:
        assert sum(period["calls"] for period in row["history"]) == 2


def test_an_old_worker_shows_the_unfit_responses_of_a_new_one(tmp_path):
    http = f"127.0.0.1:{lasting_port()}"
    with worker("old", unpack(tmp_path), http), worker("unfit", ROOT, http):
        made, served = table_of_two_workers(http)["calls"]
    assert (made["is_failing"], made["last_error"]) == (True, "response does not fit")
    assert not served["is_failing"]
