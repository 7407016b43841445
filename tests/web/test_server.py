"""The HTTP server: one request per connection, and no client can block another."""

import math
import socket
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio
from starlette.responses import PlainTextResponse

from trio_gossip.web import _http as server
from trio_gossip.web._http import CLIENT_TIMEOUT_SECONDS, CONNECTIONS_MAX, Server

pytestmark = pytest.mark.sockets

GET = b"GET /%s HTTP/1.1\r\nHost: here\r\n\r\n"
UPGRADE = b"here\r\nConnection: Upgrade\r\nUpgrade: %s"


async def app(scope, receive, send):
    """Echo the request, except on a few paths with special behaviour."""
    assert await receive() == {"type": "http.request"}
    match scope["path"]:
        case "/broken":
            raise RuntimeError("this page is broken")
        case "/endless":
            await send({"type": "http.response.start", "status": 200, "headers": []})
            while True:
                await send({"type": "http.response.body", "body": b"x" * 10**6, "more_body": True})
        case "/watch":
            await send({"type": "http.response.start", "status": 200, "headers": []})
            await send({"type": "http.response.body", "body": b"hello", "more_body": True})
            assert await receive() == {"type": "http.disconnect"}
        case path:
            echo = f"{scope['method']} {path} {scope['query_string'].decode()}"
            await PlainTextResponse(echo)(scope, receive, send)


@asynccontextmanager
async def serving():
    """Run a server for the duration of the block, and yield a function that connects to it."""
    listening = socket.create_server(("127.0.0.1", 0), backlog=1024)
    port = listening.getsockname()[1]
    async with AsyncExitStack() as stack, trio.open_nursery() as nursery:
        nursery.start_soon(Server(app, listening).run)

        async def connect(request_bytes):
            stream = await trio.open_tcp_stream("127.0.0.1", port)
            stack.push_async_callback(trio.aclose_forcefully, stream)
            await stream.send_all(request_bytes)
            return stream

        yield connect
        nursery.cancel_scope.cancel()


async def rest(stream):
    """Read and return all data until the connection closes."""
    with trio.fail_after(60):
        return b"".join([bytes(data) async for data in stream])


@pytest.mark.parametrize(
    ("request_bytes", "status", "body"),
    [
        (GET % b"a%20b?c=d", b"200", b"GET /a b c=d"),
        (GET.replace(b" /", b" http://there:80/") % b"a?c=d", b"200", b"GET /a c=d"),
        (GET.replace(b" /", b" HTTP://there") % b"?c=d", b"200", b"GET / c=d"),
        (GET.replace(b"GET", b"HEAD") % b"a", b"200", b""),
        (GET.replace(b"1.1", b"1.0") % b"a", b"200", b"GET /a "),
        (GET.replace(b"\r", b"") % b"a" + b"\n", b"200", b"GET /a "),
        (GET.replace(b"here", b"here\r\nContent-Length: 3") % b"a" + b"123", b"200", b"GET /a "),
        (
            GET.replace(b"here", b"x\r\nExpect: 100-continue\r\nContent-Length: 3") % b"a",
            *(b"200", b"GET /a "),
        ),
        (GET.replace(b"here", UPGRADE % b"h2c") % b"a", b"200", b"GET /a "),
        (GET.replace(b"here", UPGRADE % b"websocket") % b"a" + b"x", b"200", b"GET /a "),
        (GET % b"a" + GET % b"b", b"200", b"GET /a "),
        (b"hello\r\n\r\n" + b"a" * 10**7, b"400", b"malformed HTTP/1.1 request\n"),
        (GET % (b"a" * 200_000), b"431", b"malformed HTTP/1.1 request\n"),
    ],
)
async def test_each_request_gets_a_response_and_the_connection_closes(
    request_bytes, status, body, monkeypatch, caplog
):
    # The response must end without a timeout.
    for seconds in ("LINGER_SECONDS", "CLIENT_TIMEOUT_SECONDS"):
        monkeypatch.setattr(server, seconds, math.inf)
    async with serving() as connect:
        head, _, found = (await rest(await connect(request_bytes))).partition(b"\r\n\r\n")
        assert (head.split()[1], found) == (status, body)
        assert b"connection: close" in head.lower()
    assert not caplog.records


async def test_an_app_error_closes_only_its_connection_and_is_logged_once(caplog):
    async with serving() as connect:
        watching = await connect(GET % b"watch")
        for _ in range(3):
            assert await rest(await connect(GET % b"broken")) == b""
        assert b"GET /a " in await rest(await connect(GET % b"a"))
        assert caplog.text.count("an HTTP request failed") == 1
        await watching.send_eof()
        assert (await rest(watching)).endswith(b"5\r\nhello\r\n")


async def test_the_server_keeps_serving_after_accept_errors(monkeypatch, caplog):
    faults, accept = [RuntimeError("our own"), OSError(24, "none left")], trio.SocketListener.accept

    async def faulty(listener):
        if faults:
            raise faults.pop(0)
        return await accept(listener)

    monkeypatch.setattr(trio.SocketListener, "accept", faulty)
    async with serving() as connect:
        assert b"GET /a " in await rest(await connect(GET % b"a"))
    assert "restarting the web server after an error" in caplog.text
    assert "disconnecting idle HTTP clients: none left" in caplog.text


@pytest.mark.long
async def test_idle_clients_are_evicted_and_do_not_block_active_clients(monkeypatch, caplog):
    monkeypatch.setattr(server, "CLIENT_TIMEOUT_SECONDS", math.inf)
    async with serving() as connect:
        crowd = [await connect(b"") for _ in range(3 * CONNECTIONS_MAX)]
        watching = await connect(GET % b"watch")
        crowd += [await connect(b"") for _ in range(2 * CONNECTIONS_MAX)]
        assert b"GET /a " in await rest(await connect(GET % b"a"))
        for stream in crowd[:-CONNECTIONS_MAX]:
            assert await rest(stream) == b""  # these clients were evicted
        assert caplog.text.count("disconnecting idle HTTP clients") == 1
        await watching.send_eof()
        assert b"hello" in await rest(watching)


async def test_clients_that_stop_writing_or_reading_are_disconnected(autojump_clock):
    autojump_clock.autojump_threshold = 0.05  # the sockets are real and need a moment
    async with serving() as connect:
        silent, deaf = await connect(GET[:20]), await connect(GET % b"endless")
        assert await rest(silent) == b""
        await trio.sleep(CLIENT_TIMEOUT_SECONDS)
        assert len(await rest(deaf)) < 10**8  # only the data in the kernel's buffers


async def test_a_client_that_does_not_read_does_not_block_shutdown():
    with trio.fail_after(60):
        async with serving() as connect:
            deaf = await connect(GET % b"endless")
            assert await deaf.receive_some(1) == b"H"
