"""The clients' side of a test, for trio and asyncio."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from typing import Any

import anyio
import attrs

from trio_gossip import GossipError

HTTP_TIMEOUT_SECONDS = 5
POLL_SECONDS = 0.5
SETTLE_SECONDS = 60
"""Time for copies to agree after the faults. Some are compared only about every 30 seconds."""


@attrs.define
class Requests:
    """The numbers of the requests of a workload, by their outcome."""

    succeeded: list[int] = attrs.field(factory=list)
    failed: list[int] = attrs.field(factory=list)

    def assert_most_succeeded(self) -> None:
        """Fail a run that did too little to show that the program keeps its promise."""
        assert len(self.succeeded) > len(self.failed), f"{len(self.failed)} requests failed"


async def send_requests(
    request: Callable[[int], Awaitable[object]], *, count: int, gap: float
) -> Requests:
    """Start ``request(0)``, ``request(1)`` and so on, ``gap`` seconds apart, and wait for all."""
    requests = Requests()

    async def send(number: int) -> None:
        try:
            await request(number)
        except (GossipError, ConnectionError, TimeoutError):
            requests.failed.append(number)
        else:
            requests.succeeded.append(number)

    async with anyio.create_task_group() as group:
        for number in range(count):
            group.start_soon(send, number)
            await anyio.sleep(gap)
    return requests


async def http(site: Any, turn: int, method: str, path: str) -> Any:
    """Send a request to the serving process whose turn it is, and return the response's JSON.

    Raises:
        ConnectionError: No process serves, it was killed, or the status is not 200.
        TimeoutError: The process did not respond in time.
    """
    if not site.serving:
        raise ConnectionRefusedError("no process serves")
    host = site.serving[turn % len(site.serving)]
    scope = {
        "type": "http",
        "method": method,
        "path": path,
        "query_string": b"",
        "headers": [(b"host", host.encode())],
    }
    messages = []

    async def receive() -> dict[str, Any]:
        return {"type": "http.request"}

    async def send(message: dict[str, Any]) -> None:
        messages.append(message)

    with anyio.fail_after(HTTP_TIMEOUT_SECONDS):
        await site(scope, receive, send)
    head, body = messages
    if head["status"] != 200:
        raise ConnectionError(f"{host} responded with status {head['status']}")
    return json.loads(body["body"])


async def settles(condition: Callable[[], bool]) -> bool:
    """Return whether a condition becomes true within SETTLE_SECONDS."""
    with anyio.move_on_after(SETTLE_SECONDS):
        while not condition():  # noqa: ASYNC110 - the condition spans several members
            await anyio.sleep(POLL_SECONDS)
    return condition()
