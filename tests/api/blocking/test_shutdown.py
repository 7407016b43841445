"""Graceful shutdown of real processes, under trio, asyncio and threads."""

import asyncio
import os
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.compatibility.versions import importing_from, unpack
from tests.process.forked import Forked
from trio_gossip import open_member, start_member

pytestmark = [pytest.mark.sockets, pytest.mark.long]

HERE = "127.0.0.1:0"
SOON = 60

IMPORTS = """
import asyncio, os, signal, sys, threading, time
import trio
from trio_gossip import open_member, start_member
"""

HEAD = """
signal.alarm(60)
name, seed = sys.argv[1:]
arguments = dict(name=name, bind="127.0.0.1:0", join=[seed])
terminate = lambda: os.kill(os.getpid(), signal.SIGTERM)
is_open = True

def respond(cluster):
    for number in range(20):
        cluster.shared.set(f"{name}/{number}", bytes(30_000))
    return b"open" if is_open else b"closed"

async def serve(library, end):
    global is_open
    begun = library.Event()
    async with open_member(**arguments) as cluster:
        @cluster.answers("work")
        async def work(_):
            begun.set()
            await library.sleep(1)
            return respond(cluster)
        try:
            await begun.wait()
            end()
            await library.sleep(60)
        finally:
            is_open = False

def serve_in_threads(cluster, end):
    global is_open
    begun = threading.Event()
    @cluster.answers("work")
    def work(_):
        begun.set()
        time.sleep(1)
        return respond(cluster)
    try:
        begun.wait()
        if end is not None:
            end()
            time.sleep(60)
    finally:
        is_open = False
"""

TERM, INT = -signal.SIGTERM, -signal.SIGINT
CTRL_C = "lambda: signal.raise_signal(signal.SIGINT)"
WITH = "with start_member(**arguments) as cluster: serve_in_threads(cluster, {})"

PROGRAMS = {
    "trio-sigterm": ("trio.run(serve, trio, terminate)", b"open", TERM),
    "trio-ctrl-c": (f"trio.run(serve, trio, {CTRL_C})", b"closed", INT),
    "asyncio-sigterm": ("asyncio.run(serve(asyncio, terminate))", b"open", TERM),
    "asyncio-ctrl-c": (f"asyncio.run(serve(asyncio, {CTRL_C}))", b"closed", INT),
    "asyncio-error": ("asyncio.run(serve(asyncio, lambda: 1 / 0))", b"closed", 1),
    "threads-sigterm": (WITH.format("terminate"), b"open", TERM),
    "threads-error": (WITH.format("lambda: 1 / 0"), b"closed", 1),
    "threads-exit": ("serve_in_threads(start_member(**arguments), None)", b"closed", 0),
}
"""For each case: the code, whether the block is still open in the handler, and the exit code."""


def test_an_exiting_process_finishes_its_call_and_delivers_its_writes():
    """Each member is called as soon as it is discovered, before it has registered its handler."""

    def run(name):
        code = HEAD + PROGRAMS[name][0]
        with Forked(IMPORTS, code, name, str(a.local.address)) as process:
            response = a.ask(a.wait_member(name), "work")
            return response, process.wait(), len(a.shared.items(f"{name}/"))

    with start_member("a", HERE) as member, ThreadPoolExecutor(4) as pool:
        a = member.within(SOON)
        ends = dict(zip(PROGRAMS, pool.map(run, PROGRAMS), strict=True))
    assert ends == {name: (response, code, 20) for name, (_, response, code) in PROGRAMS.items()}


def test_an_agent_finishes_a_call_in_progress_on_sigterm():
    answer = "--answer=work=sh -c 'kill $PPID; sleep 1; printf done'"
    with start_member("a", HERE) as member:
        a = member.within(SOON)
        options = ["--name=b", f"--bind={HERE}", f"--join={a.local.address}", "--no-control"]
        command = [sys.executable, "-m", "trio_gossip", "agent", *options, answer]
        with subprocess.Popen(command, stdin=subprocess.DEVNULL) as agent:
            try:
                assert a.ask(a.wait_member("b"), "work") == b"done"
                assert agent.wait(SOON) == 0
            finally:
                agent.kill()
        assert a.member("b").state == "left"


@pytest.mark.parametrize("method", ["leave", "close"])
@pytest.mark.parametrize("caller", ["handler", "job"])
def test_the_drain_does_not_wait_for_the_thread_that_stops_the_member(caller, method, caplog):
    stopped = threading.Event()

    def stop(*_):
        getattr(a, method)()
        stopped.set()

    with start_member("a", HERE) as a, ThreadPoolExecutor() as pool:
        a.answers("stop")(stop)
        pool.submit(
            *((a.ask, "a", "stop") if caller == "handler" else (a.run_while_owner, "a", stop))
        )
        assert stopped.wait(SOON)
        a.close()
    assert "still draining" not in caplog.text


def test_a_handler_and_a_job_under_asyncio_may_call_leave(caplog):
    async def main():
        async with open_member("a", HERE) as a:
            begun, left = asyncio.Event(), asyncio.Event()

            async def job():
                try:
                    begun.set()
                    await asyncio.Event().wait()
                finally:
                    await a.leave()
                    left.set()

            @a.answers("leave")
            async def leave(_):
                await a.leave()

            running = asyncio.create_task(a.run_while_owner("job", job))
            await begun.wait()
            await a.ask("a", "leave")
            await left.wait()
            running.cancel()

    asyncio.run(asyncio.wait_for(main(), SOON))
    assert "still draining" not in caplog.text


OLD_MEMBER = """
import sys
from trio_gossip import start_member

cluster = start_member("old", "127.0.0.1:0")
print(cluster.local.address, flush=True)
sys.stdin.read()
print(len(cluster.shared.items()))
"""


def test_writes_are_flushed_to_a_member_of_the_previous_release(tmp_path, caplog):
    unpack(tmp_path)
    with subprocess.Popen(
        [sys.executable, "-c", OLD_MEMBER],
        cwd=tmp_path,
        env=os.environ | importing_from(tmp_path),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as old:
        with start_member("new", HERE, join=[old.stdout.readline().strip()]) as new:
            for number in range(900):
                new.shared.set(str(number), bytes(1000))
        assert old.communicate(timeout=SOON)[0] == "900\n"
    assert "trio_gossip.drain" not in caplog.text
