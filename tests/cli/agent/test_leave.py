"""The command ``leave``, on an agent with an event handler."""

import os
import re
import shlex
import signal

import pytest

from tests.cli.control.control_helpers import serving
from tests.cli.processes import COMMAND, agent, command

pytestmark = [pytest.mark.long, pytest.mark.sockets]


@pytest.mark.parametrize(
    ("prelude", "agent_pid"),
    [("", "0"), ('trap "" TERM;', "")],
    ids=["obeys, from the handler of another agent", "ignores SIGTERM, from a shell"],
)
async def test_leave_returns_once_the_event_handler_has_ended(
    socket_folder, monkeypatch, prelude, agent_pid
):
    monkeypatch.setenv("TRIO_GOSSIP_AGENT_PID", agent_pid)
    control = str(socket_folder / "a.sock")
    handler = f"sh -c '{prelude} echo $$ begins; exec sleep 600'"
    async with (
        agent("a", "--control", control, "--on-event", handler) as (a, address),
        agent("b", "--join", address),
    ):
        await a.error_line(b" begins")
        pid = int(re.search(rb"(\d+) begins", a.errors)[1])
        assert (await command("leave", "--control", control)).exit_code == 0
        with pytest.raises(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
        await a.error_line(b"--on-event sh was cut off (member_joined)")
        await a.event("left")
        assert await a.end() == 0
        assert a.errors.count(b"cut off") == 1


async def test_an_event_handler_goes_on_after_its_own_leave(socket_folder):
    control = str(socket_folder / "a.sock")
    leave = shlex.join([*COMMAND, "leave", "--control", control])
    # On a busy machine the handler may get SIGTERM, but only one that waits for itself is killed.
    script = f"trap '' TERM; grep -q member_joined || exit 0; {leave} && echo cleaned up"
    handler = shlex.join(["sh", "-c", script])
    async with (
        agent("a", "--control", control, "--on-event", handler) as (a, address),
        agent("b", "--join", address),
    ):
        await a.event("left")
        assert await a.end() == 0
        assert b"leave acknowledged by" in a.errors
        assert b"cleaned up" in a.errors


async def test_the_leave_of_a_handler_names_its_agent(socket_folder, monkeypatch):
    path = str(socket_folder / "socket")
    requests = []

    async def respond(_, arguments):
        requests.append(arguments)
        return [("acked", 1)]

    monkeypatch.setenv("TRIO_GOSSIP_AGENT_PID", "7")
    async with serving(path, respond):
        assert (await command("leave", "--control", path)).exit_code == 0
    assert requests == [["7"]]
