"""The main paths on Windows Python under Wine, beside members on Linux. ``make windows`` runs them.

The name of this file keeps it out of the other tiers. Wine turns SIGINT into Ctrl-C.
"""

# ruff: noqa: ASYNC240  # the files are small and local

from __future__ import annotations

import json
import os
import re
import signal
import stat
import subprocess
import sys
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

import pytest
import trio

from tests.cli import processes
from tests.cli.processes import ANY_PORT, ROOT, Running, assert_refused, environment
from tests.project.readme import fixed_test

WINDOWS = ("wine64", os.environ.get("WINDOWS_PYTHON", ""), "-u")
LINUX = (sys.executable, "-u")
CLI = ("-m", "trio_gossip")
PATIENCE = 300
"""Seconds to wait for a line or an exit. On a busy machine, a start under Wine takes a minute."""

_, MEMBER, _ = re.findall(r"```python\n(.+?)```", (ROOT / "README.md").read_text(), re.DOTALL)


@pytest.fixture(autouse=True)
def _setting(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(processes, "PATIENCE", PATIENCE)
    monkeypatch.delenv("PYTHONPATH", raising=False)  # Windows uses the installed wheel


@pytest.fixture
async def start(nursery):
    """Return a function that starts Python, and kill the processes after the test."""
    started = []

    async def start(python, *arguments):
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        variables = environment() if python is LINUX else None
        process = await trio.lowlevel.open_process([*python, *arguments], env=variables, **pipes)
        started.append(process)
        running = Running(process)
        nursery.start_soon(running.read_errors)
        return running

    yield start
    nursery.cancel_scope.cancel()
    with trio.CancelScope(shield=True):
        for process in started:
            process.kill()
            await process.wait()


async def run(*arguments, patience=PATIENCE):
    """Run Windows Python to its end, and return its exit code, output and errors."""
    with trio.fail_after(patience):
        done = await trio.run_process(
            [*WINDOWS, *arguments], capture_stdout=True, capture_stderr=True, check=False
        )
    return (
        done.returncode,
        done.stdout.decode(errors="replace"),
        done.stderr.decode(errors="replace"),
    )


async def output_of(*arguments, **options):
    code, output, errors = await run(*arguments, **options)
    assert code == 0, output + errors
    return output


command = partial(output_of, *CLI)


async def says(running, text):
    while text not in await running.line():
        pass


async def test_the_portable_tests(monkeypatch):
    """Run the selection that the hosted workflow runs on Windows and macOS."""
    monkeypatch.chdir(ROOT)
    arguments = ("-q", "--tb=short", "-p", "no:cacheprovider", "@tests/portable.txt")
    # Under Wine 8, the peer of an aborted connection reads an end of file instead of a reset.
    arguments += ("-k", "not test_an_aborted_stream_is_reset_for_the_peer")
    print(await output_of("-m", "pytest", *arguments, patience=4 * PATIENCE))


async def test_the_readme_test():
    Path("test_orders.py").write_text(fixed_test())
    await output_of("-m", "pytest", "test_orders.py")


async def make_keys_for_both_systems():
    """Write ``cluster.keys``, because the users of Windows and Linux have different keys."""
    await command("keygen", "--out", "cluster.keys")
    Path("cluster.keys").chmod(0o600)  # Wine shows the ACL as 0750, which Linux members refuse


async def test_the_readme_program_sees_a_crash_and_leaves_at_ctrl_c(start):
    await make_keys_for_both_systems()
    a = await start(WINDOWS, "-c", MEMBER, "a", "127.0.0.1:7001")
    await says(a, "this is a")
    b = await start(LINUX, "-c", MEMBER, "b", "127.0.0.1:7002", "127.0.0.1:7001")
    await says(b, "Hello b, this is a")
    c = await start(WINDOWS, "-c", MEMBER, "c", "127.0.0.1:7003", "127.0.0.1:7002")
    await says(c, "Hello c, this is")
    await says(a, "MemberJoined c")
    c.process.kill()
    await says(a, "MemberFailed c")
    a.process.send_signal(signal.SIGINT)
    await says(b, "MemberLeft a")


WORKER = """
import sys
from trio_gossip import start_member

name, bind = sys.argv[1:]
options = {"keyring": "keys", "store": "gossip.db", "http": "127.0.0.1:7980", "control": True}
with start_member(name, bind, cluster="shop", **options) as cluster, cluster.events() as events:
    print("up", cluster.shared.get_json("a"))
    cluster.shared.set_json(name, "saved")
    for event in events:
        pass
"""


def scrape():
    with closing(HTTPConnection("127.0.0.1", 7980, timeout=PATIENCE)) as connection:
        connection.request("GET", "/metrics")
        return connection.getresponse().read()


async def test_workers_find_each_other_share_a_page_and_keep_a_store(start):
    await command("keygen", "--out", "keys")
    assert not Path("keys").stat().st_mode & stat.S_IRWXO  # Wine derives the mode from the ACL
    a = await start(WINDOWS, "-c", WORKER, "a", "0.0.0.0")
    await says(a, "up None")
    b = await start(WINDOWS, "-c", WORKER, "b", "127.0.0.1")
    await says(b, "up ")
    with trio.fail_after(PATIENCE):  # the second worker attaches to the first without a sign
        while b'member="b"' not in (metrics := await trio.to_thread.run_sync(scrape)):
            await trio.sleep(0.1)
    assert b'member="a"' in metrics
    assert "2 of 2 members active" in await command("members")
    for each in (a, b):
        each.process.send_signal(signal.SIGINT)
        await each.end()
    await says(await start(WINDOWS, "-c", WORKER, "c", "127.0.0.1"), "up saved")


CRON = """
import asyncio
from trio_gossip import open_member

async def job():
    print("ran")

async def main():
    async with open_member("a", "127.0.0.1:0") as cluster:
        await cluster.run_cron("job", "* * * * *", job, tz="Europe/Paris", catch_up=120)

asyncio.run(main())
"""


async def test_a_cron_job_with_a_time_zone(start):
    await says(await start(WINDOWS, "-c", CRON), "ran")


async def test_an_agent_with_hooks_and_the_commands(start):
    Path("hooks").mkdir()
    Path("hooks/upper.py").write_text("import sys; sys.stdout.write(input().upper() * 2000)")
    Path("hooks/event.cmd").write_text("@echo hook ran\r\n")
    hooks = ["--answer", rf'up="Z:{WINDOWS[1]}" hooks\upper.py', "--on-event", r"hooks\event.cmd"]
    hooks += ["--answer", f'flood="Z:{WINDOWS[1]}" -c "while True: print(100_000 * chr(65))"']
    await make_keys_for_both_systems()
    agent = (*CLI, "agent", "--json", "--bind", ANY_PORT, "--keyring", "cluster.keys")
    a = await start(WINDOWS, *agent, "--name", "a", *hooks)
    address = (await a.event("started"))["address"]
    b = await start(LINUX, *agent, "--name", "b", "--join", address, "--no-control")
    await a.member_event("member_joined", "b")
    await a.error_line(b"hook ran")
    await a.type("grüß\r\n".encode())
    await b.event("message_received", payload="grüß")
    assert "HELLO" * 2000 in await command("ask", "a", "up", "hello")
    assert "printed more than" in "".join((await run(*CLI, "ask", "a", "flood"))[1:])
    monitor = await start(WINDOWS, *CLI, "members", "--watch", "--control", "a")
    await says(monitor, "alive")
    await command("leave")
    assert await a.end() == 0
    await b.member_event("member_left", "a")
    assert await monitor.end() == 2
    assert b"Traceback" not in monitor.errors


async def test_processes_of_one_user_join_without_keys_and_an_unencrypted_one_is_refused(start):
    agent = (*CLI, "agent", "--json", "--bind", ANY_PORT, "--no-control")
    a = await start(WINDOWS, *agent, "--name", "a")
    address = (await a.event("started"))["address"]
    await start(WINDOWS, *agent, "--name", "b", "--join", address)
    await a.member_event("member_joined", "b")

    unencrypted = await start(LINUX, *agent, "--name", "c", "--plain")
    address = (await unencrypted.event("started"))["address"]
    code, _, errors = await run(*agent, "--name", "d", "--join", address)
    assert code != 0
    assert "plain" in errors


async def test_the_control_file_is_private_and_ends_with_its_process(start):
    agent = (*CLI, "agent", "--json", "--bind", ANY_PORT, "--control")
    a = await start(WINDOWS, *agent, "a.sock", "--name", "a")
    await a.event("started")
    assert not Path("a.sock").stat().st_mode & stat.S_IRWXO
    info = json.loads(await command("info", "--json", "--control", r".\a.sock"))
    assert info["member"]["name"] == "a"
    Path("notes").write_text("kept")
    for path in ("a.sock", "notes", r"missing\a.sock"):
        assert_refused(*await run(*agent, path))
    assert Path("notes").read_text() == "kept"
    a.process.kill()
    await a.end()
    assert_refused(*await run(*CLI, "members", "--control", "a.sock"))
    assert not Path("a.sock").exists()
    assert_refused(*await run(*CLI, "members"))


async def test_the_demo():
    assert "Every step was observed." in await command("demo")
