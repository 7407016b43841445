"""The control socket server: responses, rejected clients and counters."""

from __future__ import annotations

import errno
import logging
import socket
from contextlib import AsyncExitStack, ExitStack, suppress

import pytest
import trio

from tests.cli.control.control_helpers import (
    connect,
    echo,
    read_all,
    send_request,
    serving,
    wait_until,
)
from trio_gossip._control import server as module
from trio_gossip._control.server import (
    CONNECTIONS_MAX,
    REQUEST_SECONDS,
    RESPONSE_SECONDS,
    ControlStatistics,
    RequestError,
)
from trio_gossip._control.wire import DONE, ERROR, ROW, VERSION, pack
from trio_gossip.cli.control.client import ControlResponse

pytestmark = pytest.mark.sockets


@pytest.fixture
def path(socket_folder):
    return socket_folder / "a.sock"


async def test_a_request_is_answered(path):
    async with serving(path) as server:
        assert await send_request(path, "keys", "list", 7, True) == ControlResponse(
            (["keys", "list", 7, True],)
        )
        assert server.statistics.control_requests == 1
        await wait_until(lambda: server.statistics.control_connections == 0)
        assert server.statistics == ControlStatistics(control_requests=1)


@pytest.mark.parametrize("size", [1, 1000])
async def test_pipelined_requests_are_served_in_any_chunk_size(path, size):
    data = pack("one") + pack("two")
    async with serving(path), await connect(path) as stream:
        for start in range(0, len(data), size):
            await stream.send_all(data[start : start + size])
        await stream.send_eof()
        assert await read_all(stream) == [
            [VERSION, ROW, "one"],
            [VERSION, DONE],
            [VERSION, ROW, "two"],
            [VERSION, DONE],
        ]


@pytest.mark.long
async def test_a_long_response_is_complete_and_yields_to_other_tasks(path):
    turns = 0

    async def many(_, __):
        return ((number,) for number in range(5_000))

    async def count():
        nonlocal turns
        while True:
            await trio.lowlevel.checkpoint()
            turns += 1

    async with serving(path, many), trio.open_nursery() as nursery:
        nursery.start_soon(count)
        response = await send_request(path, "members")
        nursery.cancel_scope.cancel()
    assert response.rows == tuple([number] for number in range(5_000))
    assert turns > 5_000 / 64


async def test_a_refused_request_has_its_rows_and_its_reason(path):
    async def refuse(_, __):
        raise RequestError("it cannot be done", [("b", 1)])

    async with serving(path, refuse):
        assert await send_request(path, "keys") == ControlResponse((["b", 1],), "it cannot be done")


async def test_a_handler_exception_is_logged_and_the_server_keeps_running(path, caplog):
    async def fail(_, __):
        raise ZeroDivisionError

    async with serving(path, fail) as server:
        response = await send_request(path, "info\x1b")
        assert response.error == "internal error while handling the request; see the member's log"
        assert (await send_request(path, "info")).error is not None
        assert server.statistics.control_failed == 2
    assert "the control request info\\x1b failed" in caplog.text


async def test_an_exception_during_a_response_is_logged_and_closes_the_connection(path, caplog):
    async def fail(_, __):
        return (1 // each for each in (1, 0))

    async with serving(path, fail) as server, await connect(path) as stream:
        await stream.send_all(pack("info"))
        assert await read_all(stream) == []
        assert server.statistics.control_failed == 1
    assert "a control connection failed" in caplog.text


@pytest.mark.parametrize(
    ("data", "part"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", "a frame of 1195725856 bytes"),
        (b"\0\0\0\x01\x80", "not a flat CBOR array"),
        (pack(), "the command is missing"),
        (pack(7), "the command is missing"),
    ],
)
async def test_a_malformed_request_gets_an_error_and_the_connection_closes(path, data, part):
    async with serving(path) as server, await connect(path) as stream:
        await stream.send_all(data)
        ((version, kind, text),) = await read_all(stream)
        assert (version, kind) == (VERSION, ERROR)
        assert text.startswith("malformed request: ")
        assert part in text
        await wait_until(lambda: server.statistics.control_connections == 0)
        assert server.statistics == ControlStatistics(control_garbage=1)


async def test_a_version_mismatch_error_names_both_versions(path):
    async with serving(path) as server, await connect(path) as stream:
        await stream.send_all(pack(7).replace(b"\x82\x01", b"\x82\x02"))
        await stream.send_eof()
        ((*_, text),) = await read_all(stream)
        assert text == "this member speaks version 1 of the control protocol, not 2"
        assert server.statistics.control_requests == 0


async def test_one_byte_a_second_does_not_keep_a_connection_open(path, autojump_clock):
    async def trickle(stream):
        with suppress(trio.BrokenResourceError):
            for byte in pack("x" * 100):
                await stream.send_all(bytes([byte]))
                await trio.sleep(1)

    async with serving(path) as server, await connect(path) as stream:
        start = trio.current_time()
        await trickle(stream)
        assert trio.current_time() - start == pytest.approx(REQUEST_SECONDS, abs=2)
        assert server.statistics.control_timed_out == 1


async def test_a_client_that_does_not_read_times_out(path, autojump_clock):
    async def endless(_, __):
        return iter(lambda: ("x" * 500,), None)

    async with serving(path, endless) as server, await connect(path) as stream:
        start = trio.current_time()
        await stream.send_all(pack("members"))
        await wait_until_timed_out(server)
        assert trio.current_time() - start == pytest.approx(RESPONSE_SECONDS, abs=1)


async def wait_until_timed_out(server):
    with trio.fail_after(600):
        while not server.statistics.control_timed_out:
            await trio.sleep(0.5)


@pytest.mark.long
async def test_hundreds_of_stalled_clients_do_not_block_a_new_request(path):
    async def endless(command, _):
        await trio.lowlevel.checkpoint()
        return [("fine",)] if command == "short" else iter(lambda: ("x" * 500,), None)

    def connect_clients(stack):
        for number in range(200):
            client = stack.enter_context(socket.socket(socket.AF_UNIX))
            client.connect(str(path))
            client.send([b"", pack("long")[:3], pack("long")][number % 3])

    async with serving(path, endless) as server:
        with ExitStack() as stack:
            await trio.to_thread.run_sync(connect_clients, stack)
            assert (await send_request(path, "short")).rows == (["fine"],)
            assert server.statistics.control_refused_busy >= 200 - CONNECTIONS_MAX
        assert server.statistics.control_failed == server.statistics.control_garbage == 0


@pytest.mark.long
async def test_a_connection_with_a_running_request_is_not_evicted(path):
    requested, finish = trio.Event(), trio.Event()
    count = 0

    async def slow(command, arguments):
        nonlocal count
        count += 1
        if count == CONNECTIONS_MAX:
            requested.set()
        await finish.wait()
        return await echo(command, arguments)

    async with serving(path, slow) as server, AsyncExitStack() as stack:
        streams = []
        for _ in range(CONNECTIONS_MAX + 1):
            streams.append(await stack.enter_async_context(await connect(path)))
            await streams[-1].send_all(pack("keys"))
            await streams[-1].send_eof()
        await requested.wait()
        await trio.testing.wait_all_tasks_blocked()
        assert server.statistics.control_connections == CONNECTIONS_MAX
        finish.set()
        for stream in streams:
            assert await read_all(stream) == [[VERSION, ROW, "keys"], [VERSION, DONE]]
        assert server.statistics.control_refused_busy == 0


async def test_a_client_of_another_user_is_rejected(path, monkeypatch):
    uids = [None, 0, 4712, 4711]  # unknown, root, our own user, another user
    monkeypatch.setattr(module, "peer_uid", lambda _: uids.pop())
    monkeypatch.setattr(module.os, "geteuid", lambda: 4712)
    async with serving(path) as server:
        async with await connect(path) as stream:
            ((*_, text),) = await read_all(stream)
            assert text.startswith("only the member's user and root may connect")
        assert server.statistics.control_refused_user == 1
        for _ in range(3):
            async with await connect(path) as stream:
                await stream.send_all(pack("members"))
                assert await stream.receive_some(100)
        assert server.statistics.control_refused_user == 1


@pytest.mark.long
async def test_a_client_disconnect_is_not_counted_as_a_failure(path):
    started = trio.Event()

    async def slow(_, __):
        started.set()
        await trio.lowlevel.checkpoint()
        return [("x" * 500,)] * 5_000

    async with serving(path, slow) as server:
        for request in (b"", b"\0\0", pack("members")):
            stream = await connect(path)
            await stream.send_all(request) if request else None
            await stream.aclose()
        await started.wait()
        await wait_until(lambda: server.statistics.control_connections == 0)
        assert (await send_request(path, "members")).error is None
        assert server.statistics.control_failed == 0


async def test_an_accept_that_fails_is_tried_again(path, monkeypatch, autojump_clock):
    faults, accept = [errno.EMFILE, errno.ECONNABORTED], socket.socket.accept

    def faulty(listening):
        if faults:
            raise OSError(faults.pop(), "not now")
        return accept(listening)

    monkeypatch.setattr(socket.socket, "accept", faulty)
    async with serving(path) as server, await connect(path) as stream:
        await stream.send_all(pack("members"))
        assert await stream.receive_some(100)
        assert server.statistics.control_accept_errors == 2


async def test_shutdown_closes_idle_connections_and_finishes_running_requests(path):
    requested, finish = trio.Event(), trio.Event()

    async def slow(command, arguments):
        requested.set()
        await finish.wait()
        return await echo(command, arguments)

    async with serving(path, slow) as server, await connect(path) as idle:
        busy = await connect(path)
        await busy.send_all(pack("leave"))
        await requested.wait()
        server.end()
        assert await read_all(idle) == []
        finish.set()
        assert await read_all(busy) == [[VERSION, ROW, "leave"], [VERSION, DONE]]
        await busy.aclose()


async def test_shutdown_abandons_a_slow_request_after_its_timeout(path, autojump_clock):
    async def never(_, __):
        await trio.sleep_forever()

    async with serving(path, never) as server, await connect(path) as stream:
        await stream.send_all(pack("leave"))
        await trio.testing.wait_all_tasks_blocked()
        start = trio.current_time()
        server.end()
        assert await read_all(stream) == []
        assert trio.current_time() - start == pytest.approx(module.SHUTDOWN_SECONDS)


async def test_request_arguments_are_not_logged(path, caplog):
    caplog.set_level(logging.DEBUG)
    async with serving(path):
        await send_request(path, "keys", "install", b"very secret")
    assert "secret" not in caplog.text
