"""Large values are shown whole, and showing them takes less memory than they do."""

import base64
import json
import random
import shlex
import tracemalloc
from contextlib import contextmanager

import pytest
import trio
import trio.testing

from tests.cli.processes import PATIENCE, agent, running, wait_for_monitors
from tests.drivers import driver_of
from trio_gossip import Config, MessageReceived, open_member, serve_cluster
from trio_gossip._control.handlers import Control
from trio_gossip._control.wire import send_chunked
from trio_gossip._model.as_json import event_record
from trio_gossip._model.in_parts import json_pieces
from trio_gossip._util.text import visible
from trio_gossip.cli.agent.hooks import run_for_each
from trio_gossip.cli.control.output import table
from trio_gossip.cli.printing import line_pieces
from trio_gossip.cli.terminal import LineOutput
from trio_gossip.web._app import Site
from trio_gossip_transports import MemoryNetwork

pytestmark = pytest.mark.long

SIZE = 2**20
BINARY = b"\xff".ljust(64, b"x") * (SIZE // 64)
MESSAGE = MessageReceived("b", BINARY)


@contextmanager
def little_memory():
    tracemalloc.start()
    try:
        yield
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < SIZE


def request(path):
    return {"type": "http", "method": "GET", "path": path, "query_string": b"", "headers": []}


async def test_shared_values_are_served_in_parts_between_which_other_tasks_run(gossip_network):
    turns = 0
    turns_at_parts = []

    async def count_turns():
        nonlocal turns
        while True:
            turns += 1
            await trio.lowlevel.checkpoint()

    async def send(_message):  # it never waits, as in the response to HEAD
        turns_at_parts.append(turns)

    async with gossip_network.cluster("a") as a, trio.open_nursery() as nursery:
        for number in range(16):
            a.shared.set(f"key-{number}", BINARY[: SIZE // 16])
        await gossip_network.run_for(1)
        site = Site(a, "")
        nursery.start_soon(count_turns)
        with little_memory():
            await site.app(request("/shared"), trio.sleep_forever, send)
        nursery.cancel_scope.cancel()
    assert len(set(turns_at_parts)) > 16


async def show_message(observe, ended):
    """Give a member's observer the message. The kit is not used, since its trace copies that."""
    async with trio.open_nursery() as nursery:
        transport = MemoryNetwork().transport("a")
        a = await nursery.start(serve_cluster, Config.local(name="a"), transport)
        nursery.start_soon(observe, a)
        await trio.testing.wait_all_tasks_blocked()
        with trio.fail_after(PATIENCE), little_memory():
            driver_of(a).publish(MESSAGE)
            await ended.wait()
        nursery.cancel_scope.cancel()


async def test_the_event_stream_sends_a_message_with_little_memory():
    ended = trio.Event()

    async def send(message):
        if message.get("body", b"").endswith(b"\n\n"):
            ended.set()

    await show_message(
        lambda a: Site(a, "").app(request("/stream"), trio.sleep_forever, send), ended
    )


async def test_a_monitor_is_sent_a_message_with_little_memory():
    ended = trio.Event()

    async def send_row(row):
        if row and row[-1]:
            ended.set()

    await show_message(lambda a: Control([], a, None, None, {})._monitor(send_row), ended)


async def test_a_response_is_sent_to_a_command_without_a_copy():
    async def send_row(_row):
        await trio.lowlevel.checkpoint()

    with little_memory():
        await send_chunked(send_row, BINARY)


@pytest.mark.parametrize("write", [json_pieces, line_pieces])
async def test_a_message_is_printed_with_little_memory(tmp_path, write):
    path = tmp_path / "output"
    with path.open("wb") as file, little_memory():
        output = LineOutput(file.fileno(), pytest.fail)
        assert await output.write_pieces(write({"time": 0, **event_record(MESSAGE)}))
    assert path.stat().st_size > SIZE


def test_a_table_converts_one_value_at_a_time():
    rows = [[f"key-{number}", b"x" * (SIZE // 64)] for number in range(64)]
    with little_memory():
        assert sum(map(len, table(("key", "value"), rows))) > SIZE


@pytest.mark.sockets
@pytest.mark.parametrize("command", [["wc", "-c"], ["echo", "unread"]])
async def test_an_event_handler_gets_a_message_with_little_memory(tmp_path, caplog, command):
    async def records():
        yield event_record(MESSAGE)

    path = tmp_path / "output"
    with path.open("wb") as output, little_memory():
        await run_for_each(command, records(), output)
    line = "".join(json_pieces(event_record(MESSAGE))) + "\n"
    assert path.read_text().strip() == {"wc": str(len(line)), "echo": "unread"}[command[0]]
    assert caplog.messages == []


@pytest.mark.sockets
async def test_an_agent_its_handler_and_its_monitors_show_a_whole_message(tmp_path, socket_folder):
    payload = random.Random(1).randbytes(200_000)
    handled = tmp_path / "handled"
    script = 'grep payload_base64 >> "$0" && echo saved; true'
    handler = shlex.join(["sh", "-c", script, str(handled)])
    control = ("--control", str(socket_folder / "a.sock"))
    async with (
        agent("a", *control, "--plain", "--on-event", handler) as (a, at),
        running("monitor", "--json", *control) as json_monitor,
        running("monitor", *control) as text_monitor,
        open_member("b", "127.0.0.1:0", join=[at], plain=True, leave_linger=0.0) as b,
    ):
        await wait_for_monitors(control, [json_monitor, text_monitor])
        await b.send_reliable("a", payload)
        await b.send_reliable("a", b"")
        records = [await reader.event("message_received") for reader in (a, json_monitor)]
        text = payload.decode(errors="backslashreplace")
        line = await text_monitor.line_with("message_received")
        assert line.endswith(f"b (by stream): {visible(text)}")
        assert (await text_monitor.line_with("message_received")).endswith("b (by stream): ")
        await a.error_line(b"saved")

    records.append(json.loads(handled.read_text()))
    assert [record["payload"] for record in records] == [text] * 3
    assert [base64.b64decode(record["payload_base64"]) for record in records] == [payload] * 3
