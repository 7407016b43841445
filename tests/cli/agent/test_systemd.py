"""What an agent tells systemd about its start and its stop."""

import socket

import pytest
import trio

from tests.cli.processes import agent
from tests.compatibility.mixed import PATIENCE
from trio_gossip import open_member

pytestmark = [pytest.mark.long, pytest.mark.sockets]

READY = b"READY=1\nSTATUS=member a\nMAINPID="
ENDLESS_JOIN = ["--no-control", "--set", f"stream_timeout={10 * PATIENCE}"]


@pytest.fixture
async def systemd(socket_folder, monkeypatch):
    with trio.socket.socket(trio.socket.AF_UNIX, trio.socket.SOCK_DGRAM) as listening:
        await listening.bind(str(socket_folder / "notify"))
        monkeypatch.setenv("NOTIFY_SOCKET", str(socket_folder / "notify"))
        yield listening


@pytest.fixture
def silent_seed():
    with socket.create_server(("127.0.0.1", 0)) as silent:
        yield f"127.0.0.1:{silent.getsockname()[1]}"


async def next_message(systemd):
    with trio.fail_after(PATIENCE):
        return await systemd.recv(500)


async def test_an_agent_that_has_joined_reports_its_start_and_its_stop(systemd):
    async with open_member("seed", "127.0.0.1:0", leave_linger=0.0) as seed:
        options = ["--no-control", "--leave-at-eof", "--join", str(seed.local.address)]
        async with agent("a", *options) as (run, _):
            assert (await next_message(systemd)).startswith(READY)
            await run.process.stdin.aclose()
            assert await next_message(systemd) == b"STOPPING=1"


async def test_an_agent_that_its_seed_refuses_reports_no_start(systemd):
    async with (
        open_member("seed", "127.0.0.1:0", plain=True) as seed,
        agent("a", "--no-control", "--join", str(seed.local.address)) as (run, _),
    ):
        assert await run.end() == 2
    assert not systemd.is_readable()


async def test_an_agent_that_leaves_during_its_join_has_not_failed_to_start(systemd, silent_seed):
    async with agent("a", *ENDLESS_JOIN, "--join", silent_seed) as (run, _):
        run.process.terminate()
        assert (await next_message(systemd)).startswith(READY)
        assert await next_message(systemd) == b"STOPPING=1"


async def test_a_long_join_does_not_hold_the_report_back(systemd, silent_seed):
    impatient = "from trio_gossip.cli.agent import agent; agent.START_TIMEOUT = 0.0"
    async with agent("a", *ENDLESS_JOIN, "--join", silent_seed, prelude=impatient):
        assert (await next_message(systemd)).startswith(READY)
