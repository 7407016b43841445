"""Under gunicorn, the flags of the FastAPI tutorial outlast the replacement of all workers."""

import os
import signal

import pytest

from tests.project.terminal import Terminal
from tests.project.tutorial import app_after

pytestmark = [pytest.mark.sockets, pytest.mark.long]

WORKERS = 2
URL = "http://127.0.0.1:8000/flags"

IMPORTS = "import fastapi; from trio_gossip import open_member"
"""What gunicorn imports once, so that each worker need not."""

REPORT = """

@asynccontextmanager
async def reporting(app):
    async with lifespan(app):
        keys = [item.key for item in app.state.cluster.shared.items()]
        flags = ",".join(key.removeprefix("flag/") for key in keys)
        os.write(1, f"worker {os.getpid()} {flags}\\n".encode())
        yield


app.router.lifespan_context = reporting
"""
"""An addition to the example: each worker prints the flags that it starts with."""


def start(terminal):
    worker = "--worker-class=uvicorn_worker.UvicornWorker"
    command = f"gunicorn app:app --bind=127.0.0.1:8000 --workers={WORKERS} {worker}"
    store = "TRIO_GOSSIP_STORE=~/gossip.db"
    return terminal.run(f"export TRIO_GOSSIP_BIND=127.0.0.1\n{store} {command}")


def expect_workers(server, flags):
    """Wait for a new set of workers, check their flags, and return their process ids."""
    workers = {}
    while len(workers) < WORKERS:
        if (words := server.read_line().split(" "))[0] == "worker":
            workers[int(words[1])] = words[2]
    assert set(workers.values()) == {flags}
    return list(workers)


def test_flags_survive_sighup_a_full_restart_and_sigkill_of_all_workers(tmp_path):
    for package in ("fastapi", "gunicorn", "uvicorn_worker"):
        pytest.importorskip(package)
    with Terminal(tmp_path) as terminal:
        terminal.save("app.py", app_after(1) + REPORT)
        terminal.save("gunicorn.conf.py", IMPORTS)
        server = start(terminal)
        expect_workers(server, "")

        assert terminal.curl(f"curl -X PUT {URL}/a?on=true")[0] == 204
        server.process.send_signal(signal.SIGHUP)
        expect_workers(server, "a")

        assert terminal.curl(f"curl -X PUT {URL}/b?on=true")[0] == 204
        server.process.terminate()
        assert server.wait() == 0
        server = start(terminal)
        workers = expect_workers(server, "a,b")

        assert terminal.curl(f"curl -X PUT {URL}/c?on=true")[0] == 204
        for pid in workers:
            os.kill(pid, signal.SIGKILL)
        expect_workers(server, "a,b,c")
        assert terminal.curl(f"curl {URL}/a") == (200, ['{"a":true}'])
