"""Single-use codes that never win twice, because one SQLite file on one host decides.

Start that host's members with ``tags={"codes": "keeper"}``, and call ``keep_codes`` on each with
the same path. They need SQLite 3.35 or later.

One transaction deletes the row and returns its user, so no race, deploy, pause or partition gives a
second winner. In return, that host is a single point of failure: ``issue_code`` and ``redeem_code``
raise on a member that cannot reach it.

Keep the file on a local disk, and never restore it from a backup, which would bring used codes
back. If the file is lost, so are the open codes.
"""

import asyncio
import secrets
import sqlite3
import time
from contextlib import closing

from recipes import CODE_SECONDS, hash_key

KEEPERS = "codes=keeper"  # give this tag to the members of one host, and to no others


def keep_codes(cluster, path):
    """Keep the codes in a file. Call this once on each member that has the tag."""

    def execute(statement, *values):
        with closing(sqlite3.connect(path)) as database, database:
            database.execute("PRAGMA synchronous = EXTRA")  # a power cut must not undo a deletion
            database.execute("CREATE TABLE IF NOT EXISTS codes (key TEXT PRIMARY KEY, user, ends)")
            database.execute("DELETE FROM codes WHERE ends <= ?", [time.time()])
            return database.execute(statement, values).fetchall()

    @cluster.answers_json("keep-code")
    async def keep(request):
        row = (request["key"], request["user"], time.time() + CODE_SECONDS)
        await asyncio.to_thread(execute, "INSERT INTO codes VALUES (?, ?, ?)", *row)

    @cluster.answers_json("take-code")
    async def take(key):
        statement = "DELETE FROM codes WHERE key = ? RETURNING user"
        rows = await asyncio.to_thread(execute, statement, key)
        return rows[0][0] if rows else None


async def issue_code(cluster, user):
    code = secrets.token_urlsafe()
    request = {"key": hash_key(code), "user": user}
    await cluster.ask_any_json(KEEPERS, "keep-code", request, wait=True, timeout=5)
    return code


async def redeem_code(cluster, code):
    """Return the code's user, or None if the code is unknown, used or expired."""
    return await cluster.ask_any_json(KEEPERS, "take-code", hash_key(code), wait=True, timeout=5)
