"""The uvicorn workers of the guide to replicas keep their pycrdt text through rolling restarts."""

import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from tests.project.files import ROOT
from tests.project.terminal import PATIENCE, Terminal

pytestmark = [pytest.mark.sockets, pytest.mark.long]

EXAMPLE = ROOT / "docs" / "examples" / "replicated_text.py"
WORKERS = 2
RESTARTS = 2
URL = "http://127.0.0.1:8000"

ADDITION = """
import os


@asynccontextmanager
async def reporting(app):
    async with lifespan(app):
        os.write(1, b"started\\n")
        yield
        text.insert(0, f"last-of-{os.getpid()} ")
    os.write(1, f"last-of-{os.getpid()}\\n".encode())


@app.get("/words")
async def read():
    return f"{os.getpid()} {text}"


app.router.lifespan_context = reporting
"""
"""A stopping worker writes a word without publishing it, which only its hand-over can save."""


def write_until(terminal, is_over):
    """Write numbered words, and return those that the server has confirmed."""
    confirmed = set()
    number = 0
    while not is_over.wait(0.02):
        number += 1
        # A stopping worker closes the connections whose request it has not read yet.
        with suppress(ConnectionError):
            status, _ = terminal.curl(f"curl -X POST {URL}/words/word-{number}")
            assert status == 200
            confirmed.add(f"word-{number}")
    return confirmed


def restart_workers(server):
    """Replace the workers one by one, and return their last words."""
    server.process.send_signal(signal.SIGHUP)
    lines = [server.read_line() for _ in range(2 * WORKERS)]
    assert lines.count("started") == WORKERS
    return set(lines) - {"started"}


def test_no_word_is_lost_or_doubled_when_all_workers_are_replaced(tmp_path, capfd):
    for package in ("fastapi", "uvicorn", "pycrdt"):
        pytest.importorskip(package)
    with Terminal(tmp_path) as terminal, ThreadPoolExecutor(1) as pool:
        terminal.save("app.py", EXAMPLE.read_text() + ADDITION)
        # Without the periodic exchange, nothing hides a failed hand-over.
        server = terminal.start(
            f"TRIO_GOSSIP_SET=push_pull_interval=3600 uvicorn app:app --workers={WORKERS}"
            f" --log-level=warning --timeout-worker-healthcheck={PATIENCE:.0f}"
        )
        server.expect(*["started"] * WORKERS)

        is_over = threading.Event()
        writer = pool.submit(write_until, terminal, is_over)
        last_words = set()
        try:
            for _ in range(RESTARTS):
                last_words |= restart_workers(server)
        finally:
            is_over.set()
        confirmed = writer.result()
        assert confirmed

        texts = {}

        def have_converged():
            _, (body,) = terminal.curl(f"curl {URL}/words")
            worker, *words = body.strip('"').split()
            assert len(words) == len(set(words))
            texts[worker] = words
            is_complete = confirmed | last_words <= set(words)
            return is_complete and list(texts.values()) == [words] * WORKERS

        terminal.repeat_until(have_converged)
        assert "Traceback" not in capfd.readouterr().err
