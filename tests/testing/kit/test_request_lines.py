"""Tests of what the story tells of the requests and WebSockets of ``apps()``."""

from __future__ import annotations

from contextlib import suppress

import pytest

from tests.testing.kit.test_story import NETWORKS, forever, reported_story, story
from trio_gossip import open_member
from trio_gossip.testing import WebSocketClosedError
from trio_gossip.testing.kit.folding import FIRST_OF_SHAPE, LAST_OF_CHAPTER

pytestmark = [pytest.mark.long, NETWORKS]


async def app(scope, receive, send):
    if scope["type"] == "lifespan":
        await receive()
        async with open_member(join=["a"]):
            await send({"type": "lifespan.startup.complete"})
            await receive()
    elif scope["type"] == "websocket":
        await receive()
        await send({"type": "websocket.accept"})
        await receive()
    elif scope["path"] == "/fail":
        raise ValueError("s3cr3t")
    elif scope["path"] == "/hang":
        try:
            await forever()
        finally:
            await respond(send)
    elif scope["path"] != "/silent":
        await respond(send)


async def respond(send):
    await send({"type": "http.response.start", "status": 201})
    await send({"type": "http.response.body", "body": b"s3cr3t", "more_body": True})
    await send({"type": "http.response.body", "body": b"last"})


async def post(site, host, path, received=lambda _: None):
    async def send(event):
        received(event)

    headers = [(b"host", host.encode()), (b"cookie", b"s3cr3t")]
    scope = {"type": "http", "method": "POST", "path": path, "query_string": b"s3cr3t"}
    await site(scope | {"headers": headers}, forever, send)


def play(kind, client):
    network = kind()

    async def main():
        async with network.apps(lambda: app, "a", "b") as site:
            await client(network, site)

    network.run(main)
    return network


def test_each_end_of_a_request_is_told_without_its_data(kind):
    async def client(_network, site):
        await post(site, "a", f"/orders/{'x' * 100}/pay")
        await post(site, "b", "/silent")
        with pytest.raises(ValueError, match="s3cr3t"):
            await post(site, "b", "/fail")

    network = play(kind, client)
    shortened = f"'/orders/{'x' * 16}...{'x' * 20}/pay'"
    assert story(network, "request") == [
        f"a begins POST {shortened}",
        f"a answers POST {shortened} with status 201",
        "b begins POST '/silent'",
        "b ends POST '/silent' without a complete response",
        "b begins POST '/fail'",
        "b raises ValueError in POST '/fail'",
    ]
    assert "s3cr3t" not in reported_story(network)


def test_the_answer_is_told_just_before_the_client_gets_its_last_part(kind):
    seen = []

    async def client(network, site):
        network._story.listener = lambda line: seen.append(line.sentence)
        await post(site, "a", "/", lambda event: seen.append(event.get("body")))
        network._story.listener = None

    play(kind, client)
    assert seen[-3:] == [b"s3cr3t", "answers POST '/' with status 201", b"last"]


def test_a_request_that_is_cut_off_or_refused_is_no_deed_of_the_process(kind):
    async def client(network, site):
        async def crash_soon():
            await network.run_for(1)
            await network.crash("b")

        network.start_soon("a", crash_soon)
        with pytest.raises(ConnectionResetError):
            await post(site, "b", "/hang")
        with pytest.raises(ConnectionRefusedError):
            await post(site, "b", "/")

    records = play(kind, client).trace.with_story()
    assert [(member, text) for _, what, member, _, text in records if what == "request"] == [
        ("b", "begins POST '/hang'"),
        ("", "POST '/hang' is cut off: b was killed"),
        ("", "POST '/' is refused: b is not serving"),
    ]


def test_a_websocket_is_told_from_its_opening_to_its_end(kind):
    async def client(network, site):
        async with site.websocket("ws://a/feed?token=s3cr3t"):
            pass
        too_late = site.websocket("ws://b/late")
        async with site.websocket("ws://b/feed"):
            await network.crash("b")
        with suppress(WebSocketClosedError):
            async with too_late:
                pass

    assert story(play(kind, client), "request") == [
        "a begins the WebSocket '/feed'",
        "a accepts the WebSocket '/feed'",
        "a ends the WebSocket '/feed'",
        "b begins the WebSocket '/feed'",
        "b accepts the WebSocket '/feed'",
        "the WebSocket '/feed' is cut off: b was killed",
        "the WebSocket '/late' is refused: b is not serving",
    ]


def test_paths_that_differ_only_in_a_number_are_folded(kind):
    async def client(_network, site):
        for number in range(100):
            await post(site, "a", f"/orders/{number}/items/3f2a-{number}b")

    shown = reported_story(play(kind, client)).count("POST")
    assert shown <= 2 * FIRST_OF_SHAPE + LAST_OF_CHAPTER
