"""The demo with real processes, started as a new user would start it."""

from __future__ import annotations

import json
import os
import signal
import sys
from contextlib import suppress

import pytest
import trio

from tests.cli.processes import ANY_PORT, PATIENCE, agent, environment, run_to_end, running
from trio_gossip.cli.demo.demo import ENDED, Children, Lines

pytestmark = pytest.mark.sockets


def is_gone(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return True
    return False


@pytest.mark.long
def test_the_demo_really_works_and_leaves_nothing_running():
    done = run_to_end("demo", "--profile", "local", "--json")
    objects = [json.loads(line) for line in done.stdout.splitlines()]
    assert done.returncode == 0, objects[-1]
    assert done.stderr == ""
    summary = objects[-1]
    assert (summary["step"], summary["passed"], summary["nodes"]) == ("summary", True, 3)
    measured = summary["measured"]
    # One survivor may suspect the victim after the other has already declared it failed.
    assert measured["kill until first suspicion"] > 0
    first, last = "kill until first declared failed", "kill until failed for every survivor"
    assert 0 < measured[first] <= measured[last]
    pids = [each["seen"]["pid"] for each in objects if each["step"] == "started"]
    assert len(set(pids)) == 4  # three agents, one of which is restarted
    assert all(is_gone(pid) for pid in pids)


async def test_a_deliberate_kill_is_not_reported_as_an_agent_exit():
    events = []
    async with trio.open_nursery() as nursery:
        children = Children(nursery, "local", lambda _, event: events.append(event["event"]))
        for name in ("killed", "asked to leave"):
            await children.start(name)
        await children.kill("killed")
        assert ENDED not in events
        children.terminate("asked to leave")
    assert events.count(ENDED) == 1


@pytest.mark.long
async def test_the_agents_stay_apart_from_the_other_members_of_their_user(monkeypatch, tmp_path):
    lines = Lines()
    async with agent("mine", "--no-control") as (mine, address), trio.open_nursery() as nursery:
        with monkeypatch.context() as patch:
            patch.setenv("TRIO_GOSSIP_JOIN", address)
            patch.setenv("TRIO_GOSSIP_STORE", str(tmp_path / "store"))
            children = Children(nursery, "local", lines.add)
            await children.start("node-1")
        with trio.fail_after(PATIENCE):
            started = (await lines.arrived.receive()).event
        assert not started.get("control")
        async with running("agent", "--bind", ANY_PORT, "--join", started["address"]) as stray:
            assert await stray.end() == 2
            await stray.error_line(b"cannot be joined")
        children.terminate("node-1")
        mine.process.terminate()
        assert "node-1" not in str(await mine.rest())
    assert not list(tmp_path.iterdir())


STARTS_ONE_AND_DIES = """
import os, signal, trio
from trio_gossip.cli.demo.demo import Children, Lines

async def main():
    lines = Lines()
    async with trio.open_nursery() as nursery:
        await Children(nursery, "lan", lines.add).start("lonely")
        print((await lines.arrived.receive()).event["pid"], flush=True)
        os.kill(os.getpid(), signal.SIGKILL)

trio.run(main)
"""


async def started_pids(demo) -> list[int]:
    return [(await demo.event("started", key="step"))["seen"]["pid"] for _ in range(3)]


@pytest.mark.long
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
async def test_an_interrupted_demo_ends_its_agents_and_exits_with_1(number):
    async with running("demo", "--json") as demo:
        pids = await started_pids(demo)
        demo.process.send_signal(number)
        assert await demo.end() == 1
        assert all(is_gone(pid) for pid in pids)
        summary = (await demo.rest())[-1]
        assert summary["passed"] is False
        assert summary["problems"] == ["interrupted; all agents were stopped"]
        assert demo.errors == b""


@pytest.mark.long
@pytest.mark.skipif(
    not hasattr(os, "pidfd_open"), reason="needs pidfd_open to wait for a non-child"
)
async def test_an_agent_does_not_outlive_a_demo_that_is_killed():
    """A lone agent prints nothing, so it cannot rely on a broken pipe to notice."""
    command = [sys.executable, "-c", STARTS_ONE_AND_DIES]
    async with trio.open_nursery() as nursery:
        options = {"capture_stdout": True, "check": False, "env": environment()}
        done = await trio.run_process(command, **options)
        assert done.returncode == -signal.SIGKILL
        with suppress(ProcessLookupError):  # the process may have exited already
            descriptor = os.pidfd_open(int(done.stdout))
            # Readable once the process has exited.
            nursery.start_soon(trio.lowlevel.wait_readable, descriptor)
            nursery.cancel_scope.deadline = trio.current_time() + PATIENCE
    assert not nursery.cancel_scope.cancelled_caught


@pytest.mark.long
async def test_a_demo_whose_reader_goes_away_ends_quietly():
    async with running("demo", "--profile", "local") as demo:
        assert await demo.line() == "A cluster forms"
        await demo.process.stdout.aclose()
        assert await demo.end() == 1
        assert demo.errors == b""


@pytest.mark.long
def test_agents_that_cannot_start_fail_the_demo_and_their_error_is_shown(tmp_path):
    """The agents import a broken package, as after an interrupted installation."""
    broken = tmp_path / "sitecustomize.py"
    broken.write_text(
        "import sys\n"
        "if 'agent' in sys.orig_argv:\n"
        "    raise SystemExit('this installation is broken')\n"
    )
    env = environment()
    env["PYTHONPATH"] = f"{tmp_path}{os.pathsep}{env['PYTHONPATH']}"
    done = run_to_end("demo", "--json", env=env)
    assert done.returncode == 1
    objects = [json.loads(line) for line in done.stdout.splitlines()]
    assert objects[-1]["passed"] is False
    assert "node-1 exited unexpectedly" in objects[-1]["problems"][0]
    assert "this installation is broken" in done.stdout
