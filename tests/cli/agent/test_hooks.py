"""Hook commands for events and requests: a misbehaving command never blocks the next."""

from __future__ import annotations

import json
import os
import shutil
import signal

import pytest
import trio

from tests.cli.processes import no_files_left
from trio_gossip._runtime.rpc.server import Question
from trio_gossip.cli.agent import hooks
from trio_gossip.cli.agent.hooks import (
    answer_with_command,
    forward_to_stderr,
    notify_systemd,
    run_for_each,
)

pytestmark = pytest.mark.sockets


async def run(command, *records):
    async def events():
        for record in records:
            await trio.lowlevel.checkpoint()
            yield record

    with trio.fail_after(60):
        async with forward_to_stderr() as output:
            await run_for_each(command, events(), output)


async def run_handler(*command, payload=b"", sender="ann", bytes_max=1000):
    """Run a command as a request handler, and return its response."""
    with trio.fail_after(60):
        async with forward_to_stderr() as errors:
            return await answer_with_command(
                command, "disk", bytes_max, errors, Question(sender, payload)
            )


async def test_a_command_gets_each_event_and_prints_to_standard_error(capsys):
    records = [{"event": "one"}, {"event": "two"}]
    await run(["cat"], *records)
    lines = capsys.readouterr().err.splitlines()
    assert [json.loads(line) for line in lines] == records


async def test_a_background_process_of_a_command_is_not_waited_for(capsys):
    """The background process may keep writing output."""
    await run(["sh", "-c", "sleep 600 & echo $!"], {"event": "one"}, {"event": "two"})
    left = [int(line) for line in capsys.readouterr().err.splitlines()]
    assert len(left) == 2
    for each in left:
        os.kill(each, signal.SIGKILL)  # raises if the process has already exited


async def test_a_command_that_hangs_is_killed(caplog, monkeypatch):
    monkeypatch.setattr(hooks, "HANDLER_SECONDS", 0.1)
    await run(["sleep", "600"], {"event": "one"}, {"event": "two"})
    assert caplog.text.count("timed out after 0.1 s and was killed") == 2
    assert "cut off" not in caplog.text  # that warning is for a stop


@pytest.mark.parametrize(
    ("command", "why"),
    [
        # A search of the PATH reports its first error, which an unreadable folder would cause.
        # Kernels differ in their limit and in its errno, but none takes 10 MB of arguments.
        ([shutil.which("true"), *["x" * 100_000] * 100], "too long"),
        (["/no/such/command"], "no such file or directory"),
        (["sh", "-c", "exit 3"], "sh exited with code 3 (one)"),
    ],
)
async def test_a_failing_event_command_is_logged_for_each_event(command, why, caplog):
    await run(command, {"event": "one"}, {"event": "one"})
    assert caplog.text.count(why) == 2


async def test_a_handler_command_responds_with_its_standard_output(capsys):
    """The command receives the caller and the request, and may leave a background process."""
    script = (
        "echo $TRIO_GOSSIP_ASKER $TRIO_GOSSIP_QUESTION; cat; echo noise >&2; sleep 600 & echo $!"
    )
    found = await run_handler("sh", "-c", script, payload=b"\xff /\n", sender="änn")
    *lines, left = found.splitlines()
    os.kill(int(left), signal.SIGKILL)
    assert lines == ["änn disk".encode(), b"\xff /"]
    assert capsys.readouterr().err == "noise\n"


async def test_a_handler_command_may_print_up_to_the_size_limit():
    payload = bytes(300_000)
    assert await run_handler("cat", payload=payload, bytes_max=300_000) == payload


@pytest.mark.parametrize(
    ("command", "why"),
    [
        (["yes"], "yes printed more than 1000 bytes"),
        (["sh", "-c", "yes & head -c 2000 /dev/zero"], "sh printed more than 1000 bytes"),
        (["/no/such/command"], "/no/such/command: no such file or directory"),
        (["sh", "-c", "echo half; exit 3"], "sh exited with code 3"),
    ],
)
async def test_a_failing_handler_command_raises_with_the_reason(command, why):
    with pytest.raises(ChildProcessError, match=f"^{why}$"):
        await run_handler(*command)


@pytest.mark.long
async def test_a_timed_out_command_is_killed_with_its_child_processes(monkeypatch, tmp_path):
    monkeypatch.setattr(hooks, "HANDLER_SECONDS", 0.5)
    os.mkfifo(pipe := tmp_path / "pipe")
    reading = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    async with trio.lowlevel.FdStream(reading) as held:
        with pytest.raises(ChildProcessError, match=r"^sh timed out after 0\.5 s and was killed$"):
            await run_handler("sh", "-c", f"sleep 600 > {pipe}; echo")
        with trio.fail_after(60):
            assert await held.receive_some() == b""  # no process holds it open any more


def test_running_out_of_file_descriptors_in_notify_systemd_is_only_logged(monkeypatch, caplog):
    monkeypatch.setenv("NOTIFY_SOCKET", "/no/such/socket")
    with no_files_left():
        notify_systemd(stopping=1)
    assert caplog.messages == ["cannot send STOPPING=1 to systemd: too many open files"]
