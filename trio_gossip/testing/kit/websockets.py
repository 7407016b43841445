"""WebSocket connections to simulated ASGI applications."""

from __future__ import annotations

import json
from collections import deque
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote, unquote, urlsplit

from trio_gossip._util.exports import exported_from
from trio_gossip.testing.kit.tasks import checkpoint, new_event

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping

_NORMAL: Final = 1000
_ABNORMAL: Final = 1006
_SERVICE_RESTART: Final = 1012
_URL_SAFE: Final = "%/:=&?+@,;"


@exported_from("trio_gossip.testing")
class WebSocketClosedError(ConnectionError):
    """A simulated WebSocket was refused or is closed.

    Attributes:
        code: The application's close code. It is 1006 if the process was killed or the handler
            returned without closing, and 1012 if the process was terminated.
    """

    def __init__(self, code: int) -> None:
        super().__init__(f"the WebSocket was closed with code {code}")
        self.code = code


class _Queue:
    """An unbounded queue of ASGI events, for asyncio and trio."""

    def __init__(self) -> None:
        self._items: deque[Any] = deque()
        self._added = new_event()

    def put_nowait(self, item: Any) -> None:
        self._items.append(item)
        self._added.set()

    async def get(self) -> Any:
        while not self._items:
            if self._added.is_set():
                self._added = new_event()
            await self._added.wait()
        return self._items.popleft()


class Connection:
    """The ASGI events of one WebSocket, in both directions."""

    def __init__(self) -> None:
        self.code: int | None = None
        self.to_app = _Queue()
        self.to_client = _Queue()
        self.to_app.put_nowait({"type": "websocket.connect"})

    def close(self, code: int) -> None:
        """Close both directions, after the events that are queued."""
        if self.code is None:
            self.code = code
            self.to_app.put_nowait({"type": "websocket.disconnect", "code": code})
            self.to_client.put_nowait(None)

    def drop(self) -> None:
        """Close the connection without a close frame."""
        self.close(_ABNORMAL)

    def close_for_shutdown(self) -> None:
        """Close the connection as uvicorn does on SIGTERM."""
        self.close(_SERVICE_RESTART)

    async def send_to_client(self, event: dict[str, Any]) -> None:
        """Handle an ASGI event sent by the application."""
        if event["type"] == "websocket.close":
            self.close(event.get("code", _NORMAL))
        elif self.code is not None:
            raise WebSocketClosedError(self.code)  # ASGI requires an OSError
        else:
            self.to_client.put_nowait(event)

    async def next_for_client(self) -> dict[str, Any]:
        """Wait for the application's next event."""
        event: dict[str, Any] | None = await self.to_client.get()
        if event is None:
            self.to_client.put_nowait(None)
            raise WebSocketClosedError(self.code or _ABNORMAL)
        return event


@exported_from("trio_gossip.testing")
class WebSocketClient:
    """The client's end of a simulated WebSocket.

    The methods raise :exc:`WebSocketClosedError` once the connection is closed. Messages that
    arrived before then can still be received.

    Neither backpressure nor subprotocols are simulated.
    """

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    async def send(self, data: str | bytes) -> None:
        """Send a text or binary message."""
        if self._connection.code is not None:
            raise WebSocketClosedError(self._connection.code)
        kind = "text" if isinstance(data, str) else "bytes"
        self._connection.to_app.put_nowait({"type": "websocket.receive", kind: data})
        await checkpoint()

    async def send_json(self, value: object) -> None:
        """Send a value as JSON text."""
        await self.send(json.dumps(value))

    async def receive(self) -> str | bytes:
        """Wait for the next message."""
        event = await self._connection.next_for_client()
        data: str | bytes = event["bytes"] if event.get("text") is None else event["text"]
        return data

    async def receive_json(self) -> Any:
        """Wait for the next message, and decode it as JSON."""
        return json.loads(await self.receive())


def websocket_scope(url: str, headers: Mapping[str, str]) -> dict[str, Any]:
    """Build the ASGI scope of a connection to a URL."""
    parts = urlsplit(url)
    fields = {"host": parts.netloc} | {name.lower(): value for name, value in headers.items()}
    return {
        "type": "websocket",
        "asgi": {"version": "3.0", "spec_version": "2.4"},
        "scheme": parts.scheme,
        "path": unquote(parts.path) or "/",
        "raw_path": quote(parts.path or "/", _URL_SAFE).encode(),
        "query_string": quote(parts.query, _URL_SAFE).encode(),
        "root_path": "",
        "headers": [(name.encode(), value.encode()) for name, value in fields.items()],
        "subprotocols": [],
    }


@asynccontextmanager
async def open_websocket(
    start: Callable[[Connection], Callable[[], Awaitable[None]]],
) -> AsyncGenerator[WebSocketClient]:
    """Run a handler for the duration of a block, and raise its error when the block ends."""
    connection = Connection()
    wait_for_handler = start(connection)
    try:
        await connection.next_for_client()  # websocket.accept
        yield WebSocketClient(connection)
    finally:
        connection.close(_NORMAL)
        with suppress(ConnectionResetError):  # the process was killed
            await wait_for_handler()
