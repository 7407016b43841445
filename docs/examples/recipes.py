"""Replacements for some uses of Redis, on asyncio. The page "Coming from Redis" introduces them.

Each recipe's limits are in its docstrings. Start the members that call a ``serve_`` function with
``tags={"role": "worker"}``.
"""

import asyncio
import hashlib
import hmac
import os
import secrets

from trio_gossip import UnavailableError

# Without a tag, agents and scripts would own keys too. Calls for those keys would take a detour,
# and would fail while such a member hangs.
WORKERS = "role=worker"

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
        raise UnavailableError("this member is not ready: try another one")


IDLE_SECONDS = 1800
SESSION_SECRET = os.environ.get("SESSION_SECRET", "")  # the same on all workers


async def log_in(cluster, user):
    """Return the id of a session that ends after IDLE_SECONDS without a request.

    A login succeeds even if members are late. Until they have the session, they treat its user as
    logged out. On a member that is cut off, this raises PeerUnreachableError.

    You can safely change IDLE_SECONDS in a deploy. A higher value applies only to new logins.
    SESSION_SECRET signs the ids, so changing it logs everybody out.
    """
    check_ready(cluster)
    sessions = cluster.expiring("sessions", ttl=IDLE_SECONDS)
    session_id = sign(f"{IDLE_SECONDS}.{secrets.token_urlsafe()}")
    sessions.set_json(session_id, user)
    await sessions.flush(timeout=1)  # the next request may reach another worker
    return session_id  # even if members are late: one slow worker must not stop all logins


def get_user(cluster, session_id):
    """Return the session's user or None, and renew the session.

    A renewal writes the whole value again, so keep data that changes, such as a cart, in your
    database.
    """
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
    """Delete the session, and record the logout in a separate map.

    Deleting is not enough: another worker may renew the session at the same moment, and that write
    can undo the deletion. If this raises UnconfirmedError, the caller should try again.
    """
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
    """Count the requests of the clients that this member owns, in fixed windows.

    Call this once on each worker, and ``is_allowed`` in each request.

    The owner counts in memory. It writes the count to all members at a window's first request,
    after each twentieth of the limit, and at the limit. So a window takes at most 21 writes, and
    most checks of a busy client cost only a call, whatever the size of the cluster. With a limit of
    up to 20, or one request in each window, each allowed request still costs a write.

    The count is exact as long as the client's owner does not change. The next owner goes on from
    the last write that it has, and keeps the window's end. So the count can be too low, but never
    too high:

    - If the owner stops, or a new member takes the client over, the count misses less than a
      twentieth of the limit: 4 requests of 100, and none with a limit of up to 20. It also misses
      the requests of the few milliseconds in which the last write travels.
    - In a deploy, the owner can change several times.
    - If the owner crashes, the count also misses any writes that had reached no peer.
    - In a partition, it misses all requests on the other side, which has its own owner.

    Each client takes one key, and its owner forgets a window soon after its end.
    """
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
    """Count a request, and return whether it is within the client's limit.

    If the owner crashes, calls in flight raise PeerUnreachableError. An owner that hangs gives
    CallTimeoutError. Decide whether to allow those requests.

    This also raises for new clients while the expiring maps are full. So count by account, and not
    by a value that a client can invent.
    """
    return await cluster.ask_owner_json(client, "rate-limit", client, tag=WORKERS, timeout=1)


def hash_key(text):
    """Return a key of 64 bytes for any text, even one that is not valid Unicode."""
    return hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()


CODE_SECONDS = 600


def serve_codes(cluster):
    """Redeem the codes that this member owns. Call this once on each worker.

    A code can work twice whenever two members act as its owner:

    - In a partition, each side has its own owner, and each accepts the code once. With a quorum, a
      side without the majority stops accepting codes, but only after a few seconds.
    - While the owner changes, as in a deploy or after a crash, the new owner may get a call before
      it has heard of the old owner's deletion.
    - An owner that resumes after a long pause answers from its old copy for a moment.

    For a code that must never work twice, use your database or strict_codes.py.
    """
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
    """Return the code's user, or None if the code is unknown, used or expired.

    If this raises, the code may be used up. Refuse the request, and let the client get a new code.
    """
    key = hash_key(code)
    return await cluster.ask_owner_json(key, "redeem", key, tag=WORKERS, timeout=5)


def serve_thumbnails(cluster, make_thumbnail):
    @cluster.answers("thumbnail", limit=4)  # at most four at a time on each member
    async def thumbnail(question):
        return await make_thumbnail(question.payload)


async def get_thumbnail(cluster, image):
    """Have a worker make a thumbnail, and wait for it.

    A deploy loses or repeats nothing, if each task ends within ``drain_timeout``. If a worker
    crashes, its tasks are repeated on another. A crash of the caller loses its tasks.
    """
    return await cluster.ask_any(WORKERS, "thumbnail", image, wait=True, again=True, timeout=60)


def serve_rooms(cluster):
    """Apply each move on the room's owner, and keep the room in the shared state.

    The rooms survive a deploy, but a move that was accepted can be lost. It can be overwritten
    while two workers serve its room: for milliseconds when the owner changes, and for longer in a
    partition or after a pause. A crash loses the moves that had not reached another member.

    ``cluster.shared`` holds only a limited number of small values, so delete old rooms.
    """

    @cluster.answers_json("move")
    async def move(request):
        key = f"room/{request['room']}"
        moves = [*cluster.shared.get_json(key, default=[]), request["move"]]
        cluster.shared.set_json(key, moves)  # no await since the read, so no move came between
        return moves


async def make_move(cluster, room, move):
    request = {"room": room, "move": move}
    return await cluster.ask_owner_json(room, "move", request, tag=WORKERS, timeout=5)


def new_session_id(cluster):
    """Return an id for a session that this worker keeps in its memory."""
    return f"{cluster.local.name}:{secrets.token_urlsafe()}"


async def ask_session(cluster, session_id, text):
    """Call the handler "session" on the worker that holds the session.

    A deploy or a crash ends that worker's sessions. This then raises MemberGoneError, so tell the
    client to start again. A client can put any member's name into an id, so the handler must check
    that the session exists and belongs to the user.
    """
    worker = session_id.rpartition(":")[0]
    return await cluster.ask_json(worker, "session", {"id": session_id, "text": text}, timeout=5)
