"""Replacements for some uses of Redis, on asyncio. The page "Coming from Redis" explains them."""

import asyncio
import hashlib
import hmac
import os
import secrets

from trio_gossip import PeerUnreachableError

TOKEN_SECONDS = 3600  # at least as long as a token is valid


async def revoke(cluster, token_id):
    cluster.expiring("revoked", ttl=TOKEN_SECONDS).set_json(token_id, True)
    await cluster.confirm()


def is_revoked(cluster, token_id):
    check_ready(cluster)
    return cluster.expiring("revoked", ttl=TOKEN_SECONDS).get_json(token_id, default=False)


def check_ready(cluster):
    """Raise if the member has the setting quorum, and may lack what others have written."""
    if cluster.config.quorum and not cluster.is_ready:
        raise PeerUnreachableError("this member is not ready: try another one")


IDLE_SECONDS = 1800
SESSION_SECRET = os.environ.get("SESSION_SECRET", "")  # the same on all workers


async def log_in(cluster, user):
    check_ready(cluster)
    sessions = cluster.expiring("sessions", ttl=IDLE_SECONDS)
    session_id = sign(f"{IDLE_SECONDS}.{secrets.token_urlsafe()}")
    sessions.set_json(session_id, user)
    await sessions.flush(timeout=1)  # the next request may reach another worker
    return session_id  # even if members are late: one slow worker must not stop all logins


def get_user(cluster, session_id):
    check_ready(cluster)
    if not is_signed(session_id):
        return None
    sessions = cluster.expiring("sessions", ttl=IDLE_SECONDS)
    user = sessions.get_json(session_id)
    if user is None or open_logouts(cluster, session_id).get_json(session_id):
        return None
    seconds = min(IDLE_SECONDS, idle_seconds_at_login(session_id))
    if (sessions.time_left(session_id) or 0) < seconds - 60:
        sessions.set_json(session_id, user, ttl=seconds)  # renew it, at most once a minute
    return user


async def log_out(cluster, session_id):
    if not is_signed(session_id):
        return  # a made-up id must take no room
    sessions = cluster.expiring("sessions", ttl=IDLE_SECONDS)
    sessions.delete(session_id)  # first, because this works even if the maps are full
    open_logouts(cluster, session_id).set_json(session_id, True)
    await cluster.confirm()


def open_logouts(cluster, session_id):
    """Return a map whose keys outlast this session's last renewal, whatever IDLE_SECONDS is now."""
    seconds = idle_seconds_at_login(session_id)
    return cluster.expiring(f"logouts-{seconds}", ttl=2 * seconds)


def idle_seconds_at_login(session_id):
    return int(session_id.partition(".")[0])


def sign(text):
    if not SESSION_SECRET:  # with an empty key, any client could sign ids and fill the maps
        raise RuntimeError("SESSION_SECRET is not set: give all workers the same random text")
    signature = hmac.digest(SESSION_SECRET.encode(), text.encode(), "sha256")
    return f"{text}.{signature[:16].hex()}"


def is_signed(session_id):
    text = session_id.rpartition(".")[0]
    return session_id.isascii() and hmac.compare_digest(session_id, sign(text))


def serve_rate_limit(cluster, requests, seconds):
    """Count the requests of the clients that this member owns, in fixed windows."""
    windows = cluster.expiring("rate-windows", ttl=seconds)
    unwritten = {}  # requests that only this member knows of, by window

    @cluster.answers_json("rate-limit")
    async def count(client):
        window, written = windows.get_json(client, default=(None, 0))
        left = windows.time_left(client)
        if window is None or left is None:  # both, since it may end between the two reads
            window = secrets.token_hex(8)
            written = 0
        used = written + unwritten.get(window, 0) + 1
        if used > requests:
            return False
        # A write goes to all members, so most requests are counted only in memory.
        if used in (1, requests) or used - written >= requests / 20:
            windows.set_json(client, (window, used), ttl=left)  # keep the window's end, if any
            written = used
        if window not in unwritten:  # forget it once it has ended
            asyncio.get_running_loop().call_later(seconds + 1, unwritten.pop, window)
        unwritten[window] = used - written
        return True


async def is_allowed(cluster, client):
    return await cluster.ask_owner_json(client, "rate-limit", client, timeout=1)


def hash_key(text):
    """Return a key of 64 bytes for any text, even one that is not valid Unicode."""
    return hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()


CODE_SECONDS = 600


def serve_codes(cluster):
    """Redeem the codes that this member owns. Call this once on each member."""
    codes = cluster.expiring("codes", ttl=CODE_SECONDS)

    @cluster.answers_json("redeem")
    async def redeem(key):
        user = codes.get_json(key)
        if user is None:
            return None  # without a deletion, which would take a record for each made-up code
        codes.delete(key)  # no await since the read, so no other call came between
        await codes.flush(timeout=1)  # the next owner must know, in case this one crashes
        return user


async def issue_code(cluster, user):
    check_ready(cluster)
    codes = cluster.expiring("codes", ttl=CODE_SECONDS)
    code = secrets.token_urlsafe()
    codes.set_json(hash_key(code), user)
    await codes.flush(timeout=1)  # an owner that is late refuses the code meanwhile
    return code


async def redeem_code(cluster, code):
    """Return the code's user, or None if the code is unknown, used or expired."""
    key = hash_key(code)
    return await cluster.ask_owner_json(key, "redeem", key, timeout=5)


def serve_thumbnails(cluster, make_thumbnail):
    @cluster.answers("thumbnail", limit=4)  # at most four at a time on each member
    async def thumbnail(question):
        return await make_thumbnail(question.payload)


async def get_thumbnail(cluster, image):
    return await cluster.ask_any(
        "role=worker", "thumbnail", image, wait=True, again=True, timeout=60
    )


def serve_rooms(cluster):
    """Apply each move on the room's owner, and keep the room in the shared state."""

    @cluster.answers_json("move")
    async def move(request):
        key = f"room/{request['room']}"
        moves = [*cluster.shared.get_json(key, default=[]), request["move"]]
        cluster.shared.set_json(key, moves)  # no await since the read, so no move came between
        return moves


async def make_move(cluster, room, move):
    return await cluster.ask_owner_json(room, "move", {"room": room, "move": move}, timeout=5)


def new_session_id(cluster):
    """Return an id for a session that this worker keeps in its memory."""
    return f"{cluster.local.name}:{secrets.token_urlsafe()}"


async def ask_session(cluster, session_id, text):
    """Call the handler "session" on the worker that holds the session."""
    worker = session_id.rpartition(":")[0]
    return await cluster.ask_json(worker, "session", {"id": session_id, "text": text}, timeout=5)
