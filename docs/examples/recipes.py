"""Replacements for some uses of Redis, on asyncio. The page "Coming from Redis" explains them."""

import asyncio


def serve_rate_limit(cluster, requests, seconds):
    """Count the requests of the clients that this member owns, in fixed windows."""
    counts = {}

    @cluster.answers_json("rate-limit")
    async def count(client):
        if client not in counts:
            asyncio.get_running_loop().call_later(seconds, counts.pop, client)
        counts[client] = counts.get(client, 0) + 1
        return counts[client] <= requests


async def is_allowed(cluster, client):
    async with asyncio.timeout(1):
        return await cluster.ask_owner_json(client, "rate-limit", client)


def serve_thumbnails(cluster, make_thumbnail):
    @cluster.answers("thumbnail", limit=4)  # at most four at a time on each member
    async def thumbnail(question):
        return await make_thumbnail(question.payload)


async def get_thumbnail(cluster, image):
    async with asyncio.timeout(60):
        return await cluster.ask_any("role=worker", "thumbnail", image, wait=True, again=True)


def serve_rooms(cluster):
    """Apply each move on the room's owner, and keep the room in the shared state."""

    @cluster.answers_json("move")
    async def move(request):
        key = f"room/{request['room']}"
        moves = [*cluster.shared.get_json(key, default=[]), request["move"]]
        cluster.shared.set_json(key, moves)  # no await since the read, so no move came between
        return moves


async def make_move(cluster, room, move):
    async with asyncio.timeout(5):
        return await cluster.ask_owner_json(room, "move", {"room": room, "move": move})
