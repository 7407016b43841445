"""Tests of WebSocket connections to applications in the asyncio test kit."""

from contextlib import asynccontextmanager, suppress

import pytest
from starlette.applications import Starlette
from starlette.routing import WebSocketRoute
from starlette.websockets import WebSocketDisconnect

from tests.testing.kit.on_asyncio import on_asyncio
from trio_gossip import open_member
from trio_gossip.testing import WebSocketClosedError


async def echo(websocket):
    if "refuse" in websocket.query_params:
        await websocket.close(4001)
        return
    await websocket.accept()
    try:
        await websocket.send_json([websocket.path_params["name"], websocket.headers.get("cookie")])
        async for text in websocket.iter_text():
            await websocket.send_bytes(bytes([int(text)]))
    finally:
        with suppress(WebSocketDisconnect):
            await websocket.close()


@asynccontextmanager
async def lifespan(_app):
    async with open_member("web"):
        yield


def create_app():
    return Starlette(routes=[WebSocketRoute("/{name}", echo)], lifespan=lifespan)


@on_asyncio
async def test_messages_refusals_and_errors_reach_the_client(network):
    async with network.apps(create_app, "a") as site:
        async with site.websocket("ws://a/gr%C3%BC%C3%9F", {"Cookie": "id=1"}) as client:
            assert await client.receive_json() == ["grüß", "id=1"]
            await client.send_json(7)
            assert await client.receive() == b"\7"
        with pytest.raises(WebSocketClosedError, match="4001"):
            async with site.websocket("ws://a/x?refuse"):
                pass
        with pytest.raises(ValueError, match="seven"):
            async with site.websocket("ws://a/x") as client:
                await client.send("seven")


@pytest.mark.long
@on_asyncio
async def test_the_end_of_a_process_closes_its_websockets(network):
    async with network.apps(create_app, "a", "b") as site:
        for name, stop, code in (("a", network.crash, 1006), ("b", network.terminate, 1012)):
            async with site.websocket(f"ws://{name}/x") as client:
                await stop(name)
                assert await client.receive_json() == ["x", None]
                for call in (client.receive(), client.receive(), client.send("1")):
                    with pytest.raises(WebSocketClosedError) as raised:
                        await call
                    assert raised.value.code == code
            with pytest.raises(ConnectionRefusedError):
                site.websocket(f"ws://{name}/x")
