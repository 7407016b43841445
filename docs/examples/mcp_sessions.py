"""ASGI middleware that passes each MCP request to the worker that holds its session."""

import asyncio
from contextlib import suppress
from urllib.parse import quote, unquote

import anyio
from msgpack import packb, unpackb
from starlette.datastructures import MutableHeaders
from starlette.requests import Request
from starlette.responses import Response

from trio_gossip import (
    ClusterStoppedError,
    PeerUnreachableError,
    QuestionRefusedError,
    UnavailableError,
)

HEADER = "mcp-session-id"
SCOPE_KEYS = {"type", "asgi", "http_version", "method", "scheme", "client", "server"}
SCOPE_KEYS |= {"path", "raw_path", "root_path", "query_string", "headers"}


class SessionRouter:
    def __init__(self, app):
        self.app = app
        self.tasks = set()  # asyncio keeps only weak references

    def attach(self, cluster):
        self.cluster = cluster
        self.prefix = quote(cluster.local.name) + ":"
        cluster.answers("mcp", limit=1000)(self.answer)

    async def __call__(self, scope, receive, send):
        if scope["type"] != "http":
            await self.app(scope, receive, send)
            return
        worker = unquote(MutableHeaders(scope=scope).get(HEADER, "").rpartition(":")[0])
        if worker in ("", self.cluster.local.name):
            await self.run_here(scope, receive, send)
            return
        body = await Request(scope, receive).body()
        if not await self.forward(worker, scope, body, receive, send):
            # The application checks the credentials, finds no such session, and responds with 404.
            await self.run_here(scope, replay(body, receive), send)

    async def run_here(self, scope, receive, send):
        """Run the application. Only the client sees this worker's name in a session's id."""

        async def send_with_name(message):
            if "headers" in message and HEADER in (headers := MutableHeaders(scope=message)):
                headers[HEADER] = self.prefix + headers[HEADER]
            await send(message)

        if HEADER in (headers := MutableHeaders(scope=scope)):
            headers[HEADER] = headers[HEADER].removeprefix(self.prefix)
        await self.app(scope, receive, send_with_name)

    async def forward(self, worker, scope, body, receive, send):
        """Relay the worker's response, or return False if the worker is gone."""
        request = packb([{key: scope[key] for key in SCOPE_KEYS & scope.keys()}, body])
        with anyio.CancelScope() as relay:
            disconnect = asyncio.create_task(receive())
            disconnect.add_done_callback(lambda _: relay.cancel())
            try:
                # A stream of events has no time limit: it ends when the client disconnects.
                async with self.cluster.stream(worker, "mcp", request, timeout=None) as messages:
                    async for message in messages:
                        await send(unpackb(message))
            except QuestionRefusedError as error:
                if error.reason != "busy":
                    return False
                await Response(status_code=503)(scope, receive, send)
            except PeerUnreachableError as error:
                if error.may_have_begun:
                    raise  # a response that was cut must not look complete
                return False
            except ClusterStoppedError:
                raise  # the response may have begun
            except UnavailableError:  # this worker is overloaded
                await Response(status_code=503)(scope, receive, send)
            finally:
                disconnect.cancel()
        return True

    async def answer(self, question):
        """Run a request from another worker, and yield the messages of its response."""
        scope, body = unpackb(question.payload)
        writer, reader = anyio.create_memory_object_stream()
        closed = asyncio.Event()

        async def send(message):
            with suppress(anyio.BrokenResourceError):
                await writer.send(packb(message))

        # As in a web server, a disconnect does not cancel the task: MCP works on after a 202.
        task = asyncio.create_task(self.run_here(scope, replay(body, closed.wait), send))
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)
        task.add_done_callback(lambda _: writer.close())
        try:
            async for message in reader:
                yield message
            task.result()
        finally:
            reader.close()
            closed.set()


def replay(body, wait_closed):
    """Return an ASGI ``receive`` for a body that has been read already."""
    unread = [{"type": "http.request", "body": body}]

    async def receive():
        if unread:
            return unread.pop()
        await wait_closed()
        return {"type": "http.disconnect"}

    return receive
