"""The command ``leave``, on an agent with an event handler."""

import os
import re
import signal

import pytest

from tests.cli.processes import agent, command

pytestmark = [pytest.mark.long, pytest.mark.sockets]


@pytest.mark.parametrize("prelude", ["", 'trap "" TERM;'], ids=["obeys", "ignores SIGTERM"])
async def test_leave_returns_once_the_event_handler_has_ended(socket_folder, prelude):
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
