"""Replacements for some uses of Redis, on asyncio. The page "Coming from Redis" explains them."""

import asyncio
import secrets

TOKEN_SECONDS = 3600  # at least as long as a token is valid


async def revoke(cluster, token_id):
    revoked = cluster.expiring("revoked", ttl=TOKEN_SECONDS)
    revoked.set_json(token_id, True)
    await revoked.flush()


def is_revoked(cluster, token_id):
    return cluster.expiring("revoked", ttl=TOKEN_SECONDS).get_json(token_id, default=False)


IDLE_SECONDS = 1800


async def log_in(cluster, user):
    sessions = cluster.expiring("sessions", ttl=IDLE_SECONDS)
    session_id = secrets.token_urlsafe()
    sessions.set_json(session_id, user)
    await sessions.flush()  # the next request may reach another worker
    return session_id


def get_user(cluster, session_id):
    if cluster.expiring("logouts", ttl=2 * IDLE_SECONDS).get_json(session_id):
        return None
    sessions = cluster.expiring("sessions", ttl=IDLE_SECONDS)
    user = sessions.get_json(session_id)
    if user is not None and (sessions.time_left(session_id) or 0) < IDLE_SECONDS - 60:
        sessions.set_json(session_id, user)  # renew it, at most once a minute
    return user


async def log_out(cluster, session_id):
    logouts = cluster.expiring("logouts", ttl=2 * IDLE_SECONDS)  # outlasts the last renewal
    logouts.set_json(session_id, True)
    await logouts.flush()


def serve_rate_limit(cluster, requests, seconds):
    """Count the requests of the clients that this member owns, in fixed windows."""
    counts = cluster.expiring("rate-limit", ttl=seconds)

    @cluster.answers_json("rate-limit")
    async def count(client):
        left = counts.time_left(client) or seconds
        used = counts.get_json(client, default=0)
        if used < requests:
            counts.set_json(client, used + 1, ttl=min(left, seconds))  # keep the window's end
        return used < requests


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


def new_session_id(cluster):
    """Return an id for a session that this worker keeps in its memory."""
    return f"{cluster.local.name}:{secrets.token_urlsafe()}"


async def ask_session(cluster, session_id, text):
    """Call the handler "session" on the worker that holds the session."""
    worker = session_id.rpartition(":")[0]
    return await cluster.ask_json(worker, "session", {"id": session_id, "text": text}, timeout=5)
