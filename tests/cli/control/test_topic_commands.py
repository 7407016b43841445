"""The ``publish`` and ``subscribe`` commands, with agents and with programs."""

import base64
import json
import random
import signal
from contextlib import asynccontextmanager

import pytest
import trio

from tests.cli.control.control_helpers import connect, read_all, send_request, serving
from tests.cli.processes import PATIENCE, agent, command, refusal, running
from trio_gossip import ConfigError, open_member
from trio_gossip._control.topics import SUBSCRIBERS_MAX, UNREAD_BYTES_MAX
from trio_gossip._control.wire import LONG_ARGUMENT_BYTES_MAX, Frames, pack, pack_request
from trio_gossip.cli.control.topics import TOPICS_MAX

pytestmark = pytest.mark.sockets


@pytest.fixture
def path(socket_folder):
    return socket_folder / "socket"


def program(path, **settings):
    return open_member("web", "127.0.0.1:0", control=path, **settings)


@asynccontextmanager
async def subscribed(path, *topics):
    """Yield a function that reads the next row of a subscription."""
    frames = Frames()

    async def read():
        while (row := frames.next_untrusted()) is None:
            with trio.fail_after(PATIENCE):
                data = await stream.receive_some()
            assert data
            frames.feed_untrusted(data)
        return row[2:]

    async with await connect(path) as stream:
        await stream.send_all(pack("subscribe", *topics))
        assert await read() == []
        yield read


@pytest.mark.long
async def test_messages_and_gaps_travel_between_an_agent_and_a_program(path, socket_folder):
    at_agent = ("--control", str(socket_folder / "agent"))
    async with (
        agent("a", *at_agent) as (a, address),
        program(path, join=[address]) as web,
        running("subscribe", "news", "raw", "--control", str(path)) as text,
        running("subscribe", "raw", "--json", *at_agent) as records,
    ):
        await text.error_line(b"subscribed to news, raw")
        await records.error_line(b"subscribed to raw")
        for topic in ("other", "news"):
            assert (await command("publish", topic, "grüß", *at_agent)).output == ""
        assert await text.line() == "[news] a: grüß"

        web.publish("raw", b"\x1b[2J\xff\ngap: no")
        assert await text.line() == r"[raw] web: \x1b[2J\xff\ngap: no"
        record = await records.event("message", topic="raw", sender="web")
        assert base64.b64decode(record["payload_base64"]) == b"\x1b[2J\xff\ngap: no"
        web.publish("raw", b"x" * 200_000)
        assert (await records.event("message"))["payload"] == "x" * 200_000
        assert await text.line() == "[raw] web: " + "x" * 200_000

        a.process.kill()
        assert await text.line() == "gap: messages from a may be missing: the publisher failed"
        assert await records.end() == 2
        text.process.send_signal(signal.SIGINT)
        assert await text.end() in (130, -signal.SIGINT)
        assert b"Traceback" not in text.errors


@pytest.mark.parametrize("size", [0, 98_304, 98_305, LONG_ARGUMENT_BYTES_MAX])
async def test_publish_sends_standard_input_unchanged_as_one_message(path, size):
    payload = random.Random(size).randbytes(size)
    async with program(path) as web:
        with web.subscribe("t") as messages, trio.fail_after(PATIENCE):
            done = await command("publish", "t", "-", "--json", "--control", path, given=payload)
            assert json.loads(done.output) == {"done": True}
            assert (await anext(messages)).payload == payload


async def test_bad_input_is_refused_in_one_line(path):
    assert "topic" in refusal("publish", "", "x", "--control", path)
    assert "topic" in refusal("subscribe", "ok", "a\x1b", "--control", path)
    assert "at most" in refusal("subscribe", *range(TOPICS_MAX + 1), "--control", path)
    too_long = "x" * (LONG_ARGUMENT_BYTES_MAX + 1)
    assert "message exceeds" in refusal("publish", "t", too_long, "--control", path)
    async with serving(path):
        for data in (pack_request("publish", too_long.encode()), pack("chunk", "text")):
            async with await connect(path) as stream:
                await stream.send_all(data)
                ((_, kind, text),) = await read_all(stream)
                assert kind == "error"
                assert "argument" in text


@pytest.mark.parametrize("argv", [("publish", "t", "x"), ("subscribe", "t")])
async def test_topic_commands_fail_on_a_member_without_topic_support(path, argv):
    async with program(path, wire="memberlist"):
        done = await command(*argv, "--control", path)
        assert done.exit_code == 1
        assert "wire" in done.stderr


@pytest.mark.long
async def test_a_stalled_subscriber_gets_a_gap_and_does_not_delay_others(path):
    payload = bytes(60_000)
    async with program(path) as web, subscribed(path, "t") as read:
        with web.subscribe("t") as messages, trio.fail_after(PATIENCE):
            for _ in range(3 * UNREAD_BYTES_MAX // len(payload)):
                web.publish("t", payload)
                await anext(messages)
        assert (await send_request(path, "ping")).error is None
        kept = 0
        while (row := await read())[0] == "message":
            kept += len(row[3])
        assert row == ["gap", "web", "slow"]
        assert kept < 2 * UNREAD_BYTES_MAX
        web.publish("t", b"again")
        while (row := await read())[3:] != [b"again", True]:
            pass


@pytest.mark.long
async def test_subscribers_are_limited_and_free_their_slots(path):
    async with program(path):
        streams = [await connect(path) for _ in range(SUBSCRIBERS_MAX)]
        for stream in streams:
            await stream.send_all(pack("subscribe", "t"))
            await stream.receive_some()
        assert "already" in (await send_request(path, "subscribe", "t")).error
        for stream in streams:
            await stream.aclose()
        await send_request(path, "ping")
        async with subscribed(path, "t"):
            pass


async def test_errors_of_a_program_name_its_arguments_instead_of_cli_options(path):
    async with program(path):
        error = (await send_request(path, "reload")).error
        assert error == "this member was started without tls_cert: nothing to reload"


@pytest.mark.parametrize("argument", ["control", "tls_cert", "tls_key", "tls_ca"])
async def test_an_empty_path_argument_raises_config_error(argument):
    with pytest.raises(ConfigError, match=f"{argument} is an empty string"):
        async with open_member("web", "127.0.0.1:0", **{argument: ""}):
            pass
