"""Real agents on loopback: their output, their handling of standard input, and their shutdown."""

from __future__ import annotations

import fcntl
import json
import os
import signal
import subprocess
import time
from contextlib import asynccontextmanager

import pytest
import trio

from tests.cli.control.control_helpers import wait_until
from tests.cli.processes import agent, running
from tests.tiers import last_in_ci
from trio_gossip.cli.terminal import DEBOUNCE_SECONDS

pytestmark = pytest.mark.sockets


@asynccontextmanager
async def pair(*options, **more):
    """Start two agents in one cluster, passing the options to the second."""
    async with (
        agent("ann") as (ann, address),
        agent("bob", "--join", address, *options, **more) as (bob, _),
    ):
        await ann.member_event("member_joined", "bob")
        await bob.event("join_result")  # until then, it knows nobody to tell of a leave
        yield ann, bob


async def test_two_agents_print_start_join_and_graceful_leave_events():
    # The local profile gives a join one second, which a pause of the machine can use up.
    patient = ("--set", "stream_timeout=10")
    async with (
        agent("ann", "--meta", "räck 1", *patient) as (ann, address),
        agent("bob", "--join", address, *patient, stdin=subprocess.DEVNULL) as (bob, _),
    ):
        started = json.loads(ann.lines[0])
        assert ann.lines[0].isascii()
        assert started["time"] == pytest.approx(time.time(), abs=3600)
        assert (started["event"], started["pid"]) == ("started", ann.process.pid)
        member = started["member"]
        assert not address.endswith(":0")
        assert (member["name"], member["address"]) == ("ann", address)
        assert (member["state"], member["meta"]) == ("alive", "räck 1")
        result = await bob.event("join_result")
        assert (result["seed"], result["joined"]) == (address, True)
        joined = await ann.member_event("member_joined", "bob")
        assert joined["member"]["state"] == "alive"
        bob.process.send_signal(signal.SIGTERM)
        left = await ann.member_event("member_left", "bob")
        assert (left["member"]["state"], left["reason"]) == ("left", "goodbye")
        assert await bob.end() == 0
        last = (await bob.rest())[-1]
        assert (last["event"], last["acked"]) == ("left", 1)
        assert bob.errors == b""


@pytest.mark.long
async def test_a_line_of_standard_input_is_delivered_to_peers_once():
    async with pair() as (ann, bob):
        await bob.type(b"one\n\nto be contin")
        await bob.type(b"ued\nlast\n")
        found = [await ann.event("message_received") for _ in range(3)]
        assert sorted(each["payload"] for each in found) == ["last", "one", "to be continued"]
        assert {each["sender"] for each in found} == {"bob"}
        ann.process.send_signal(signal.SIGINT)
        assert await ann.end() == 0
        assert not [each for each in await ann.rest() if each["event"] == "message_received"]


@pytest.mark.long
async def test_a_long_line_is_delivered_and_an_oversized_one_is_reported_and_skipped():
    async with pair() as (ann, bob):
        await bob.type(b"x" * 3000 + b"\n" + b"y" * 70_000 + b"\nshort\n")
        found = [(await ann.event("message_received"))["payload"] for _ in range(2)]
        assert sorted(found) == ["short", "x" * 3000]
        await bob.error_line(b"more than 65536")
        (line,) = bob.errors.decode().splitlines()
        assert "a line of more than 65536 bytes is too long" in line


@pytest.mark.long
@pytest.mark.parametrize("options", [(), ("--leave-at-eof",)], ids=["stays", "leaves"])
async def test_end_of_input_stops_the_agent_only_with_leave_at_eof(options):
    async with pair(*options) as (ann, bob):
        await bob.type(b"last words")
        await bob.process.stdin.aclose()
        assert (await ann.event("message_received"))["payload"] == "last words"
        if options:
            await ann.member_event("member_left", "bob")
            assert await bob.end() == 0
        else:
            await ann.type(b"still there?\n")
            assert (await bob.event("message_received"))["payload"] == "still there?"


LINES = [f"line {number}" for number in range(2000)]
"""More lines than the broadcast queue holds."""


@pytest.fixture
def lines(tmp_path):
    (tmp_path / "lines").write_text("\n".join(LINES))
    with (tmp_path / "lines").open("rb") as file:
        yield file


@pytest.mark.long
async def test_a_file_as_standard_input_is_broadcast_whole(lines):
    """Without backpressure, the first lines would be evicted from the broadcast queue."""
    async with agent("ann") as (ann, address), agent("bob", "--join", address, stdin=lines):
        found = {(await ann.event("message_received"))["payload"] for _ in LINES}
    assert found == {*LINES}


@pytest.mark.long
async def test_a_file_waits_for_the_first_peer_even_with_leave_at_eof(lines):
    options = ("--leave-at-eof", "--set", "broadcast_rate=2000")
    async with (
        agent("ann", *options, stdin=lines) as (ann, address),
        agent("bob", "--join", address) as (bob, _),
    ):
        found = {(await bob.event("message_received"))["payload"] for _ in LINES}
        assert await ann.end() == 0
        assert ann.errors == b""
    assert found == {*LINES}


@pytest.mark.long
@pytest.mark.parametrize("count", [1, len(LINES)], ids=["read", "unread"])
async def test_an_agent_without_peers_ends_with_its_parent_and_reports_lost_lines(count):
    async with agent("ann", "--leave-at-eof", "--set", "leave_timeout=0.2") as (ann, _):
        await ann.type("\n".join(LINES[:count]).encode())
        await ann.process.stdin.aclose()
        await ann.error_line(b"leaving before all of standard input was broadcast")
        assert await ann.end() == 1
        assert ann.errors.count(b"\n") == 1


@pytest.mark.long
async def test_a_terminal_as_standard_input_works_like_a_pipe():
    ours, theirs = os.openpty()
    try:
        async with pair(stdin=theirs) as (ann, bob):
            os.write(ours, b"typed\n")
            assert (await ann.event("message_received"))["payload"] == "typed"
            bob.process.send_signal(signal.SIGINT)
            assert await bob.end() == 0
    finally:
        os.close(ours)
        os.close(theirs)


@pytest.mark.long
async def test_an_unreachable_seed_is_a_warning_and_the_agent_keeps_running():
    async with agent("ann") as (_, address):
        pass  # the listener is already closed
    async with agent("bob", "--join", address) as (bob, _):
        result = await bob.event("join_result")
        assert (result["seed"], result["joined"]) == (address, False)
        await bob.error_line(f"cannot join through seed {address}".encode())
        assert bob.errors.count(b"\n") == 1
        bob.process.send_signal(signal.SIGTERM)
        assert await bob.end() == 0


@pytest.mark.long
async def test_a_second_signal_stops_at_once():
    """The seed is dead, so the leave waits for an acknowledgement until the second signal."""
    async with agent("ann") as (ann, address):
        options = ["agent", "--name", "bob", "--bind", "127.0.0.1:0", "--profile", "wan"]
        async with running(*options, "--json", "--join", address) as bob:
            await bob.member_event("member_joined", "ann")
            ann.process.kill()
            await ann.end()
            bob.process.send_signal(signal.SIGTERM)
            await bob.member_event("member_left", "bob")  # it is leaving
            await trio.sleep(1.5 * DEBOUNCE_SECONDS)  # an earlier signal would count as a duplicate
            bob.process.send_signal(signal.SIGINT)
            assert await bob.end() == 1
            assert "left" not in {each["event"] for each in await bob.rest()}
            assert b"Traceback" not in bob.errors


@pytest.mark.long
async def test_a_reconnected_output_reader_gets_a_lagged_event(tmp_path):
    path = tmp_path / "pipe"
    os.mkfifo(path)
    reader = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    writer = os.open(path, os.O_WRONLY)
    options = ["agent", "--json", "--name", "bob", "--bind", "127.0.0.1:0", "--profile", "local"]
    async with agent("ann") as (ann, address):
        options += ["--join", address]
        async with running(*options, stdout=writer) as bob:
            os.close(writer)
            await ann.member_event("member_joined", "bob")
            os.close(reader)
            for word in (b"one", b"two"):
                await ann.type(word + b"\n")
            await bob.error_line(b"cannot write to standard output (broken pipe); continuing")
            await bob.type(b"still here\n")
            assert (await ann.event("message_received"))["payload"] == "still here"
            reader = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
            await ann.type(b"three\n")
            stream = trio.lowlevel.FdStream(reader)
            data = b""
            while b"three" not in data:
                data += await stream.receive_some()
            (lagged,) = [line for line in data.splitlines() if b"lagged" in line]
            assert json.loads(lagged)["missed"] >= 1
            bob.process.send_signal(signal.SIGTERM)
            await ann.member_event("member_left", "bob")
            assert await bob.end() == 0
            await stream.aclose()


CLOSED = [(0,), (1,), (2,), (0, 1, 2)]


@pytest.mark.long
@pytest.mark.parametrize("closed", last_in_ci(CLOSED), ids=["<&-", ">&-", "2>&-", "all"])
async def test_an_agent_runs_with_closed_standard_streams(closed, tmp_path):
    def close() -> None:
        for descriptor in closed:
            os.close(descriptor)

    seen = tmp_path / "seen"
    options = ["agent", "--name", "bob", "--bind", "127.0.0.1:0", "--profile", "local"]
    hook = f"sh -c 'echo heard >&2; cat >> {seen}'"
    async with agent("ann") as (ann, address):
        join = ["--join", address, "--on-event", hook]
        async with running(*options, *join, stdin=None, preexec_fn=close) as bob:
            await ann.member_event("member_joined", "bob")
            # Until it has its seed's reply, it knows nobody to tell of a leave.
            await wait_until(lambda: seen.exists() and '"ann"' in seen.read_text())
            bob.process.send_signal(signal.SIGTERM)
            await ann.member_event("member_left", "bob")
            assert await bob.end() == 0
            if 2 not in closed:
                assert set(bob.errors.splitlines()) == {b"heard"}
    events = [json.loads(line)["event"] for line in seen.read_text().splitlines()]
    assert {"member_joined", "member_left"} <= {*events}


@pytest.mark.long
async def test_a_full_standard_error_pipe_does_not_block_the_agent():
    """Log lines and a command with endless output fill the pipe without blocking the agent."""
    reader, writer = os.pipe()
    fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, 4096)
    options = ["--log-level", "debug", "agent", "--json", "--name", "bob", "--profile", "local"]
    options += ["--bind", "127.0.0.1:0", "--on-event", "yes"]
    async with agent("ann") as (ann, address):
        options += ["--join", address]
        async with running(*options, stderr=writer) as bob:
            await bob.member_event("member_joined", "ann")
            for number in range(300):  # one log line each, which together overflow a pipe
                await ann.type(b"%d\n" % number)
            await bob.event("message_received", payload="299")
            bob.process.send_signal(signal.SIGTERM)
            await ann.member_event("member_left", "bob")
            assert await bob.end() == 0
    os.close(writer)
    os.close(reader)


@pytest.mark.long
@pytest.mark.parametrize("disposition", ["SIG_DFL", "SIG_IGN"], ids=["plain", "nohup"])
async def test_sighup_causes_a_graceful_leave_except_under_nohup(disposition):
    inherited = f"import signal; signal.signal(signal.SIGHUP, signal.{disposition})"
    async with pair(prelude=inherited) as (ann, bob):
        bob.process.send_signal(signal.SIGHUP)
        if disposition == "SIG_DFL":
            await ann.member_event("member_left", "bob")
            assert await bob.end() == 0
        else:
            await bob.type(b"still here\n")
            assert (await ann.event("message_received"))["payload"] == "still here"


@pytest.mark.long
async def test_an_agent_with_a_full_output_pipe_still_leaves_gracefully():
    """A write to a full pipe from the trio thread would block the protocol and signal handling."""
    async with pair() as (ann, bob):
        fcntl.fcntl(bob.process.stdout.fileno(), fcntl.F_SETPIPE_SZ, 4096)
        for number in range(64):
            await ann.type(b"%d" % number + b"x" * 1000 + b"\n")
        await bob.type(b"all sent, and read by you before this\n")
        await ann.event("message_received")
        bob.process.send_signal(signal.SIGTERM)
        await ann.member_event("member_left", "bob")
        assert await bob.end() == 0


@pytest.mark.long
async def test_output_is_human_readable_without_json():
    options = ["agent", "--name", "ann", "--bind", "127.0.0.1:0", "--leave-at-eof"]
    async with running(*options) as ann:
        line = await ann.line()
        assert "started" in line
        assert "ann listening on 127.0.0.1:" in line
        ann.process.send_signal(signal.SIGINT)
        assert "member_left" in await ann.line()
        assert "leave acknowledged by 0" in await ann.line()
        assert await ann.end() == 0


@pytest.mark.long
async def test_debug_lines_go_to_standard_error():
    options = ["--log-level", "debug", "agent", "--name", "ann", "--bind", "127.0.0.1:0"]
    async with running(*options, "--json", "--join", "127.0.0.1:9") as ann:
        await ann.event("join_result")
        await ann.error_line(b"DEBUG trio_gossip")
