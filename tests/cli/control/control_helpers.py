"""Helpers for control socket tests: a real server backed by a fake agent."""

from __future__ import annotations

import socket
import threading
from contextlib import asynccontextmanager, contextmanager
from typing import Any

import trio
from trio.testing import MockClock

from trio_gossip._control.locations import open_locations
from trio_gossip._control.server import ControlServer
from trio_gossip._control.wire import Frames
from trio_gossip.cli.control.client import ask


async def echo(command: str, arguments: list[Any]) -> list[tuple[Any, ...]]:
    """Act as an agent that echoes each request."""
    await trio.lowlevel.checkpoint()
    return [(command, *arguments)]


@asynccontextmanager
async def serving(path, answer=echo):
    """Run a control server at ``path`` for the duration of the block, and yield it."""
    with open_locations(str(path), "") as locations:
        server = ControlServer(locations, answer)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(server.run)
            yield server
            nursery.cancel_scope.cancel()


async def send_request(path, *request):
    """Send a request from a worker thread, using the command line's blocking client."""
    with trio.fail_after(60):
        return await trio.to_thread.run_sync(ask, str(path), *request)


async def connect(path):
    return await trio.open_unix_socket(str(path))


async def read_all(stream) -> list[list[Any]]:
    """Read and return all frames until the connection closes."""
    frames = Frames()
    with trio.fail_after(60):
        async for data in stream:
            frames.feed_untrusted(bytes(data))
    return list(iter(frames.next_untrusted, None))


async def wait_until(predicate):
    # A virtual clock would jump to the timeout while a thread or a socket is at work.
    pause = 0 if isinstance(trio.lowlevel.current_clock(), MockClock) else 0.005
    with trio.fail_after(60):
        while not predicate():
            await trio.sleep(pause)


@contextmanager
def impostor(path, reply: bytes):
    """Run a fake server at ``path`` that reads once, sends ``reply`` and disconnects."""
    listening = socket.socket(socket.AF_UNIX)
    listening.bind(str(path))
    listening.listen()

    def serve() -> None:
        connection, _ = listening.accept()
        with connection:
            connection.recv(65_536)
            connection.sendall(reply)

    thread = threading.Thread(target=serve)
    thread.start()
    try:
        yield
    finally:
        thread.join(60)
        listening.close()
