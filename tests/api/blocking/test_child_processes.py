"""How a process with a member ends: in a pool, under forkserver, and after a closed event loop."""

import signal
import subprocess
import sys

import pytest

from trio_gossip import MemberFailed, MemberLeft, start_member

pytestmark = [pytest.mark.sockets, pytest.mark.long]

HEAD = """
import asyncio, multiprocessing, os, signal, sys, threading, trio
from trio_gossip import open_member, start_member

arguments = dict(name="child", bind="127.0.0.1:0", join=[sys.argv[1]])

def terminate():
    os.kill(os.getpid(), signal.SIGTERM)
"""

POOL = """
import multiprocessing, runpy
from concurrent.futures import ProcessPoolExecutor

if __name__ == "__main__":
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        print(type(pool.submit(runpy.run_path, "tasks.py").exception()).__name__)
"""

POOL_TASKS = """
def threads():
    start_member(**arguments)
    terminate()
    threading.Event().wait()

async def serve(sleep):
    async with open_member(**arguments):
        terminate()
        await sleep(60)

def on_asyncio():
    asyncio.run(serve(asyncio.sleep))

def on_trio():
    trio.run(serve, trio.sleep)

async def offer():
    async with trio.open_nursery() as nursery, open_member(**arguments) as cluster:
        nursery.start_soon(cluster.run_every, "job", 3600, trio.lowlevel.checkpoint)
        await trio.sleep(0)
        terminate()
        await trio.sleep(60)

def in_a_nursery():
    trio.run(offer)

globals()[sys.argv[2]]()
"""

FORKSERVER = """
if __name__ == "__main__":
    import tasks
    os.environ["IN_CHILD"] = sys.argv[1]
    child = multiprocessing.get_context("forkserver").Process(target=tasks.work)
    child.start()
    child.join()
"""

TASKS = """
import os
from trio_gossip import start_member
if "IN_CHILD" in os.environ:
    start_member("child", "127.0.0.1:0", join=[os.environ["IN_CHILD"]])
def work(): pass
"""

AFTER_A_LOOP = """
async def briefly():
    async with open_member("brief", "127.0.0.1:0"):
        pass

with start_member(**arguments):
    asyncio.run(briefly())
    terminate()
    threading.Event().wait()
"""


@pytest.fixture
def run(tmp_path):
    """Return a function that runs a program, and checks that its member leaves."""

    def run(text, *arguments, tasks=""):
        (tmp_path / "tasks.py").write_text(tasks)
        (program := tmp_path / "program.py").write_text(text)
        with start_member("observer", "127.0.0.1:0") as observer:
            events = observer.within(60).events()
            command = [sys.executable, program, str(observer.local.address), *arguments]
            done = subprocess.run(
                command, cwd=tmp_path, capture_output=True, text=True, timeout=120
            )
            end = next(each for each in events if isinstance(each, MemberFailed | MemberLeft))
        assert (type(end), done.stderr) == (MemberLeft, "")
        return done

    return run


@pytest.mark.parametrize("task", ["threads", "on_asyncio", "on_trio", "in_a_nursery"])
def test_sigterm_ends_a_worker_of_a_pool_as_it_does_without_a_member(run, task):
    assert run(POOL, task, tasks=HEAD + POOL_TASKS).stdout == "BrokenProcessPool\n"


def test_a_member_that_starts_while_a_child_of_forkserver_imports_leaves(run):
    assert run(HEAD + FORKSERVER, tasks=TASKS).returncode == 0


def test_sigterm_still_drains_after_another_members_loop_has_closed(run):
    assert run(HEAD + AFTER_A_LOOP).returncode == -signal.SIGTERM
