"""SIGTERM handling in real processes: members leave, so a deploy never looks like a failure."""

from __future__ import annotations

import signal
import subprocess
import sys

import pytest
import trio

from tests.cli.processes import AS_PROCESS_1, PATIENCE, environment, needs_containers
from tests.process.forked import run_forked
from trio_gossip import MemberFailed, MemberLeft, open_member

pytestmark = pytest.mark.sockets

HERE = "127.0.0.1:0"

IMPORTS = """
import os, signal, sys
from contextlib import asynccontextmanager, contextmanager
from functools import partial
import trio
from trio_gossip import open_member
"""

HEAD = """
signal.alarm(60)
member = partial(open_member, bind="127.0.0.1:0", join=sys.argv[1:])
terminate = partial(os.kill, os.getpid(), signal.SIGTERM)

@contextmanager
def closing(name):
    try:
        yield
    finally:
        print("closed", name)

@asynccontextmanager
async def slowly_closing(name):
    try:
        yield
    finally:
        await trio.sleep(0.01)
        print("closed", name)
"""


def run_as_process_1(imports, code, *arguments):
    command = [*AS_PROCESS_1, sys.executable, "-c", imports + code, *arguments]
    return subprocess.run(
        command, env=environment(), capture_output=True, text=True, timeout=PATIENCE, check=False
    )


async def run(code, *names, runner=run_forked):
    """Run a program; return its exit code, output, errors, and how a peer saw its members end."""
    ends = {}
    with trio.fail_after(PATIENCE):
        async with open_member("watcher", HERE) as watcher:
            with watcher.events() as events:
                seed = str(watcher.local.address)
                done = await trio.to_thread.run_sync(runner, IMPORTS, HEAD + code, seed)
                while len(ends) < len(names):
                    event = await anext(events)
                    if isinstance(event, MemberFailed | MemberLeft):
                        ends[event.member.name] = type(event)
    return done.returncode, done.stdout.splitlines(), done.stderr, ends


ONE_MEMBER = """
async def main():
    async with slowly_closing("around"), member("a"):
        with closing("inside"):
            terminate()
            await trio.sleep_forever()
    print("still running after SIGTERM")

with closing("outside"):
    trio.run(main)
"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("runner", "code"),
    [
        pytest.param(run_forked, -signal.SIGTERM, id="ordinary process"),
        pytest.param(
            run_as_process_1, 128 + signal.SIGTERM, id="process 1", marks=needs_containers
        ),
    ],
)
async def test_sigterm_leaves_and_runs_cleanup_before_the_process_exits(runner, code):
    lines = ["closed inside", "closed around", "closed outside"]
    assert await run(ONE_MEMBER, "a", runner=runner) == (code, lines, "", {"a": MemberLeft})


ALREADY_ENDING = """
async def main():
    async with member("a"):
        terminate()  # the block ends by itself, before it can be cancelled
    print("still running after SIGTERM")

trio.run(main)
"""


@pytest.mark.long
async def test_sigterm_ends_a_program_that_would_go_on_after_a_block_that_is_ending():
    assert await run(ALREADY_ENDING, "a") == (-signal.SIGTERM, [], "", {"a": MemberLeft})


SEVERAL = """
async def wait(name, ready=None):
    async with member(name):
        if ready is not None:
            ready.set()
        await trio.sleep_forever()

async def main():
    ready = trio.Event()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(wait, "a", ready)
        await ready.wait()
        async with member("b"), member("c"):
            terminate()
            await trio.sleep_forever()

trio.run(main)
"""


@pytest.mark.long
async def test_sigterm_makes_members_in_all_tasks_leave():
    ends = dict.fromkeys("abc", MemberLeft)
    assert await run(SEVERAL, *ends) == (-signal.SIGTERM, [], "", ends)


OUTER_NURSERY = """
async def fail(cluster):
    try:
        await poll(cluster)
    finally:
        raise ValueError("the program's own")

async def offer(cluster):
    await cluster.run_every("job", 3600, trio.lowlevel.checkpoint)

async def poll(cluster):
    while True:
        await cluster.wait_ready()

async def main():
    async with trio.open_nursery() as nursery, member("a") as cluster:
        nursery.start_soon(%s, cluster)
        await trio.sleep(0)
        terminate()
        await trio.sleep_forever()

with closing("outside"):
    trio.run(main)
"""


@pytest.mark.long
@pytest.mark.parametrize("task", ["offer", "poll"])
async def test_a_task_that_outlives_its_member_does_not_change_how_sigterm_ends_the_process(task):
    expected = (-signal.SIGTERM, ["closed outside"], "", {"a": MemberLeft})
    assert await run(OUTER_NURSERY % task, "a") == expected


@pytest.mark.long
async def test_another_error_of_such_a_task_is_still_reported():
    code, _, errors, ends = await run(OUTER_NURSERY % "fail", "a")
    assert (code, ends) == (1, {"a": MemberLeft})
    assert "ValueError: the program's own" in errors


TWICE = """
async def main():
    async with member("a"):
        try:
            terminate()
            await trio.sleep_forever()
        finally:
            while True:
                terminate()

trio.run(main)
"""


@pytest.mark.long
async def test_a_later_sigterm_ends_the_process_without_a_leave():
    assert await run(TWICE, "a") == (-signal.SIGTERM, [], "", {"a": MemberFailed})


FAILING_CLEANUP = """
async def main():
    async with member("a"):
        with closing("inside"):
            terminate()
            await trio.sleep_forever()

try:
    trio.run(main)
finally:
    open("/no/such/file")
"""


@pytest.mark.long
async def test_an_error_during_sigterm_cleanup_is_printed():
    code, lines, errors, ends = await run(FAILING_CLEANUP, "a")
    assert (code, lines, ends) == (1, ["closed inside"], {"a": MemberLeft})
    assert "FileNotFoundError" in errors


OWN_HANDLERS = """
async def expect_own(signals):
    terminate()
    assert await anext(signals) == signal.SIGTERM

async def main():
    with trio.open_signal_receiver(signal.SIGTERM) as signals:
        async with member("a"):
            await expect_own(signals)
    async with member("b"):
        with trio.open_signal_receiver(signal.SIGTERM) as signals:
            await expect_own(signals)
    async with member("c"):
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
    terminate()
    async with member("d"):
        terminate()
        await trio.sleep(0)
    print("done")

trio.run(main)
"""


@pytest.mark.long
async def test_the_programs_own_sigterm_handlers_take_precedence():
    ends = dict.fromkeys("abcd", MemberLeft)
    assert await run(OWN_HANDLERS, *ends) == (0, ["done"], "", ends)


ELSEWHERE = """
def show():
    print(signal.getsignal(signal.SIGTERM) == signal.SIG_DFL, flush=True)

async def main(check):
    async with member("a"):
        check()

def show_in_child():
    child = os.fork()
    if not child:
        show()
        os._exit(0)
    os.waitpid(child, 0)

trio.run(main, show_in_child)
show()
trio.run(trio.to_thread.run_sync, trio.run, main, show)
"""


@pytest.mark.long
async def test_sigterm_stays_default_in_forks_in_threads_and_after_close():
    assert await run(ELSEWHERE) == (0, ["True"] * 3, "", {})


async def test_the_programs_own_handler_need_not_be_hashable():
    class Stop:
        __hash__ = None  # as in a dataclass

        def __call__(self, *_):
            pytest.fail("the handler ran although no signal was sent")

    handler = Stop()
    before = signal.signal(signal.SIGTERM, handler)
    try:
        async with open_member("a", HERE):
            assert signal.getsignal(signal.SIGTERM) is handler
    finally:
        signal.signal(signal.SIGTERM, before)
