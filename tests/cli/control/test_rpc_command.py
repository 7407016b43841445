"""RPC from the command line and its output, with real members on an in-memory network."""

from __future__ import annotations

import json
from contextlib import AsyncExitStack
from functools import partial

import pytest
import trio

from tests.cli.control.control_helpers import connect, serving
from tests.cli.processes import refusal, run
from trio_gossip import Config, open_cluster
from trio_gossip._control.rpc import ask_members
from trio_gossip._control.wire import pack
from trio_gossip_transports import MemoryNetwork

pytestmark = pytest.mark.sockets

WORKERS = {"web-1": "web", "web-2": "web", "db": "db"}


@pytest.fixture
async def cluster():
    """Start a cluster of three members, and yield the last."""
    network = MemoryNetwork()
    async with AsyncExitStack() as stack:
        for name, tag in WORKERS.items():
            transport = await stack.enter_async_context(network.transport(name))
            config = Config.local(name=name, tags={"role": tag})
            cluster = await stack.enter_async_context(open_cluster(config, transport))
            if name != "web-1":
                await cluster.join(["web-1"])
            register_handlers(cluster)
        with trio.fail_after(60):
            while len(cluster.members()) < len(WORKERS):
                await trio.lowlevel.checkpoint()
        yield cluster


@pytest.fixture
async def run_ask(socket_folder, cluster):
    """Provide a function that runs the command, making its calls through ``cluster``."""
    path = socket_folder / "a.sock"

    async def agent(_, arguments):
        await trio.lowlevel.checkpoint()
        return partial(ask_members, cluster, arguments)

    async def ask(*options, **more):
        call = partial(run, "ask", *options, "--control", path, **more)
        return await trio.to_thread.run_sync(call)

    async with serving(path, agent):
        yield ask


def register_handlers(cluster):
    """Register handlers with various behaviours on a member."""

    @cluster.answers("echo")
    async def echo(question):
        await trio.lowlevel.checkpoint()
        return question.payload

    @cluster.answers("fail on 2")
    async def fail(_):
        await trio.lowlevel.checkpoint()
        if cluster.local.name == "web-2":
            raise ValueError("no \x1b way")
        return b"fine"

    @cluster.answers("invert")
    async def invert(question):
        for word in question.payload.split():
            yield b"%g;" % (1 / int(word))

    @cluster.answers("hang")
    async def hang(_):
        await trio.sleep_forever()


@pytest.mark.long
async def test_a_stream_is_printed_up_to_its_end_or_error(run_ask):
    for words, expected in {"1 2": (0, "1;0.5;"), "": (0, ""), "1 0 2": (1, "1;")}.items():
        result = await run_ask("web-1", "invert", words)
        assert (result.exit_code, result.stdout) == expected


@pytest.mark.long
async def test_a_single_response_is_piped_byte_for_byte(run_ask):
    result = await run_ask("web-1", "echo", "-", given="\x1b[2J\r\n" * 20_000)
    assert result.exit_code == 2
    result = await run_ask("web-1", "echo", "-", given="\x1b[2J\r\n" * 9_000)
    assert (result.exit_code, result.stdout_bytes) == (0, b"\x1b[2J\r\n" * 9_000)


@pytest.mark.long
async def test_responses_by_tag_are_prefixed_per_line_and_escaped(run_ask):
    result = await run_ask("--tag", "role=web", "echo", "one\x1b[2J\n\ttwo\rweb-3: false")
    lines = ["one\\x1b[2J", "        two", "web-3: false"]
    assert sorted(result.stdout.splitlines()) == sorted(
        f"{name}: {line}" for name in ("web-1", "web-2") for line in lines
    )
    assert result.exit_code == 0


@pytest.mark.long
async def test_failed_calls_are_reported_on_standard_error_with_exit_code_1(run_ask):
    why = "trio-gossip: web-2: ValueError: no \\x1b way\n"
    result = await run_ask("--tag", "role=web", "fail on 2")
    assert (result.exit_code, result.stdout, result.stderr) == (1, "web-1: fine\n", why)
    result = await run_ask("web-2", "fail on 2")
    assert (result.exit_code, result.stdout, result.stderr) == (1, "", why)


@pytest.mark.long
@pytest.mark.parametrize("target", [(True, "role=db"), (False, "db")])
async def test_a_call_to_a_hung_handler_ends_at_the_given_timeout(cluster, autojump_clock, target):
    rows = []

    async def record_row(row):
        await trio.lowlevel.checkpoint()
        rows.append(row)

    before = trio.current_time()
    await ask_members(cluster, [*target, "hang", b"", 7], record_row)
    assert rows == [("db", "db: no response within 7 s")]
    assert trio.current_time() == before + 7


@pytest.mark.long
async def test_json_output_has_unescaped_responses_and_errors(run_ask):
    result = await run_ask("--tag", "role=web", "fail on 2", "--json")
    found = [json.loads(line) for line in result.stdout.splitlines()]
    assert found == [
        {"name": "web-1", "answer": "fine"},
        {"name": "web-2", "error": "web-2: ValueError: no \x1b way"},
    ]
    assert (result.exit_code, result.stderr) == (1, "")


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "why"),
    [
        (["web-9", "echo"], "'web-9' is not an alive or suspect member"),
        (["--tag", "role=cat", "echo"], "no live member has the tag 'role=cat'"),
        (["web-1", "what\x1b"], "'what\\x1b' is not a valid handler name"),
        (["web-1", "what"], "web-1: no handler named 'what'"),
    ],
)
async def test_an_unknown_member_tag_or_handler_gives_a_one_line_error(run_ask, options, why):
    result = await run_ask(*options)
    assert (result.exit_code, result.stdout, result.stderr.count("\n")) == (1, "", 1)
    assert why in result.stderr


def test_ask_with_too_few_arguments_is_rejected():
    assert "ask NAME QUESTION" in refusal("ask", "web-1", "--control", "/nowhere")


async def test_a_client_disconnect_cancels_its_call(socket_folder):
    started, ended = trio.Event(), trio.Event()

    async def stream_rows(_):
        started.set()
        try:
            await trio.sleep_forever()
        finally:
            ended.set()

    async def agent(_, __):
        await trio.lowlevel.checkpoint()
        return stream_rows

    async with serving(socket_folder / "a.sock", agent) as server:
        with trio.fail_after(60):
            async with await connect(socket_folder / "a.sock") as stream:
                await stream.send_all(pack("ask"))
                await started.wait()
            await ended.wait()
        assert server.statistics.control_failed == 0
