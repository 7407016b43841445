"""Traces across real processes: a web application, and members that do not trace."""

import json
import os
import socket
import subprocess
import sys
import tomllib
from contextlib import ExitStack
from urllib.request import Request, urlopen

import pytest

from tests.compatibility.mixed import PATIENCE
from tests.compatibility.versions import importing_from, unpack
from tests.project.files import ROOT
from tests.spans import paths, record_spans
from trio_gossip import start_member
from trio_gossip._util.version import VERSION

pytestmark = [pytest.mark.sockets, pytest.mark.long]

INSTRUMENT = ("-c", "from opentelemetry.instrumentation.auto_instrumentation import run; run()")

UNTRACED_MEMBER = """
import sys
from trio_gossip import start_member

with start_member("other", "127.0.0.1:0", join=sys.argv[1:]) as other:
    other.answers("work")(lambda _: b"other")
    print(other.ask("new", "work").decode(), flush=True)
    sys.stdin.read()
"""


@pytest.fixture
def start():
    def start(*arguments, pass_fds=(), **variables):
        process = subprocess.Popen(
            [sys.executable, *arguments],
            env=os.environ | variables,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            pass_fds=pass_fds,
            text=True,
        )
        stack.enter_context(process)
        stack.callback(process.kill)
        return process

    with ExitStack() as stack:
        yield start


def declare_entry_point(folder):
    """Write the entry point of ``pyproject.toml`` as an installer does."""
    group = "opentelemetry_instrumentor"
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    ((name, value),) = project["entry-points"][group].items()
    info = folder / f"trio_gossip-{VERSION}.dist-info"
    info.mkdir()
    (info / "METADATA").write_text(f"Name: trio-gossip\nVersion: {VERSION}\n")
    (info / "entry_points.txt").write_text(f"[{group}]\n{name} = {value}\n")


def test_a_request_to_fastapi_that_calls_another_process_is_one_trace(start, tmp_path):
    for module in ("fastapi.telemetry", "uvicorn", "opentelemetry.instrumentation"):
        pytest.importorskip(module)
    declare_entry_point(tmp_path)
    log = tmp_path / "spans"
    folders = [tmp_path, ROOT, ROOT / "transports"]
    options = {"PYTHONPATH": os.pathsep.join(map(str, folders)), "SPANS": str(log)}
    python = (*INSTRUMENT, sys.executable, "-m")
    worker = start(*python, "tests.servers.traced", **options)
    seed = worker.stdout.readline().strip()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        descriptor, port = listener.fileno(), listener.getsockname()[1]
        server = ("uvicorn", f"--fd={descriptor}", "tests.servers.traced:app")
        web = start(*python, *server, pass_fds=[descriptor], SEED=seed, **options)
    request = Request(f"http://127.0.0.1:{port}/greet", headers={"baggage": "user=ann"})
    with urlopen(request, timeout=PATIENCE) as response:
        assert json.load(response) == "hello ann"
    web.terminate()
    web.wait(PATIENCE)
    rows = [json.loads(line) for line in log.read_text().splitlines()]
    assert len({own.partition("/")[0] for own, _, _ in rows}) == 1
    (path,) = (each for each in paths(rows) if "lookup" in each)
    assert path.startswith("server GET /greet > ")
    assert path.endswith(" > client greet > server greet > lookup")


@pytest.mark.parametrize("peer", ["untraced", "old"])
def test_calls_pass_to_and_from_a_member_that_does_not_trace(start, tmp_path, peer):
    code = unpack(tmp_path) if peer == "old" else ROOT
    with record_spans() as spans, start_member("new", "127.0.0.1:0") as new:
        new.answers("work")(lambda _: b"new")
        other = start("-c", UNTRACED_MEMBER, str(new.local.address), **importing_from(code))
        assert other.stdout.readline() == "new\n"
        new.within(PATIENCE).wait_member("other")
        for size in (1, new.config.message_bytes_max):
            assert new.within(PATIENCE).ask("other", "work", bytes(size)) == b"other"
    assert spans.paths() == ["client work", "client work", "server work"]


def test_nothing_of_opentelemetry_is_imported_without_tracing(start):
    code = """if True:
        import sys, trio_gossip
        with trio_gossip.start_member("a", "127.0.0.1:0") as a:
            a.answers("work")(lambda _: None)
            a.run_once("job", a.ask, "a", "work")
        print("opentelemetry" in sys.modules)
    """
    assert start("-c", code, **importing_from(ROOT)).stdout.read() == "False\n"
