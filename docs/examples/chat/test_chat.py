"""The chat on three simulated workers: run ``pytest`` in this directory."""

import asyncio

import pytest
import pytest_asyncio

from trio_gossip.testing import WebSocketClosedError

pytestmark = pytest.mark.asyncio


@pytest_asyncio.fixture
async def site(gossip_network, monkeypatch):
    monkeypatch.setenv("CHAT_SEEDS", "web-1 web-2")
    async with gossip_network.apps("chat:app", "web-1", "web-2", "web-3") as site:
        await gossip_network.wait_agreed()
        yield site


async def expect(websocket, **wanted):
    """Wait for an event. Only lists of who is online may come before it."""
    async with asyncio.timeout(30):
        while (event := await websocket.receive_json()) != wanted:
            assert "online" in event


async def test_a_killed_worker_takes_only_its_own_users_offline(gossip_network, site):
    async with (
        site.websocket("ws://web-1/ws?room=lobby&user=ann") as ann,
        site.websocket("ws://web-2/ws?room=lobby&user=bob") as bob,
        site.websocket("ws://web-3/ws?room=lobby&user=eve") as eve,
    ):
        await expect(ann, online=["ann", "bob", "eve"])
        await eve.send("hello")
        await expect(ann, message={"user": "eve", "text": "hello"})

        await gossip_network.crash("web-3")
        events = [await ann.receive_json(), await ann.receive_json()]
        assert {"online": ["ann", "bob"]} in events
        assert {"notice": "Some messages may be missing here."} in events

        await bob.send("still here")
        await expect(ann, message={"user": "bob", "text": "still here"})


async def test_a_graceful_shutdown_causes_no_gap(gossip_network, site):
    async with (
        site.websocket("ws://web-1/ws?room=lobby&user=ann") as ann,
        site.websocket("ws://web-2/ws?room=lobby&user=bob") as bob,
    ):
        await expect(ann, online=["ann", "bob"])
        await bob.send("bye")
        await gossip_network.terminate("web-2")
        await expect(ann, message={"user": "bob", "text": "bye"})
        await asyncio.sleep(15)
        await ann.send("alone")
        await expect(ann, message={"user": "ann", "text": "alone"})


async def test_rooms_are_separate_and_messages_keep_their_order(site):
    async with (
        site.websocket("ws://web-1/ws?room=lobby&user=ann") as ann,
        site.websocket("ws://web-2/ws?room=lobby&user=bob") as bob,
        site.websocket("ws://web-2/ws?room=attic&user=eve") as eve,
    ):
        await expect(ann, online=["ann", "bob"])
        await eve.send("elsewhere")
        for number in range(100):
            await bob.send(str(number))
        for number in range(100):
            await expect(ann, message={"user": "bob", "text": str(number)})


async def test_a_user_is_online_until_the_last_tab_is_closed(site):
    async with site.websocket("ws://web-1/ws?room=lobby&user=ann") as ann:
        async with site.websocket("ws://web-2/ws?room=lobby&user=bob"):
            async with site.websocket("ws://web-2/ws?room=lobby&user=bob"):
                await expect(ann, online=["ann", "bob"])
            await asyncio.sleep(5)
            async with site.websocket("ws://web-3/ws?room=lobby&user=eve"):
                await expect(ann, online=["ann", "bob", "eve"])
        await expect(ann, online=["ann"])


async def test_bad_names_and_messages_are_refused(site):
    for query in ("room=a", "room=&user=a", "room=a%0A&user=a", "room=a&user=" + "x" * 33):
        with pytest.raises(WebSocketClosedError, match="1008"):
            async with site.websocket(f"ws://web-1/ws?{query}"):
                pass
    name = " " + "🦀" * 30 + " "
    async with site.websocket(f"ws://web-1/ws?room={name}&user={name}") as crab:
        for message in ("", "x" * 2001, b"binary"):
            await crab.send(message)
            await expect(crab, notice="Send 1 to 2000 characters.")
        await crab.send("🦀" * 2000)
        await expect(crab, message={"user": name, "text": "🦀" * 2000})
