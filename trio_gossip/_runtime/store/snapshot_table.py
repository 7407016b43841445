"""The SQL table of replicas' snapshots. Each function runs inside its caller's transaction.

Snapshots are not among the ``records``, because every process of a host reads each new row there.
Versions that do not know this table leave it alone. It must not use AUTOINCREMENT, whose counter
they would take for the id of a record. A snapshot's digest is also its checksum.
"""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING, Final

from trio_gossip.services._replicas.saving import Listing
from trio_gossip.services._replicas.wire import digest_of

if TYPE_CHECKING:
    from collections.abc import Iterable
    from sqlite3 import Connection

# The snapshot is the last column, so that reading the others does not touch its pages.
_SCHEMA: Final = """
    CREATE TABLE IF NOT EXISTS snapshots (id INTEGER PRIMARY KEY, name TEXT NOT NULL,
        digest BLOB NOT NULL, member TEXT NOT NULL, snapshot BLOB NOT NULL,
        UNIQUE (name, digest))"""


def _exists(database: Connection) -> bool:
    return bool(database.execute("SELECT 1 FROM sqlite_master WHERE name = 'snapshots'").fetchall())


def is_intact(digest: object, snapshot: object) -> bool:
    """Return whether a snapshot is undamaged. Damage can put any type into a column."""
    return isinstance(snapshot, bytes) and digest_of(snapshot) == digest


def are_all_intact(database: Connection) -> bool:
    """Return whether the snapshots of all replicas are undamaged."""
    if not _exists(database):
        return True
    with closing(database.execute("SELECT digest, member, snapshot FROM snapshots")) as rows:
        return all(is_intact(digest, snapshot) for digest, _member, snapshot in rows)


def listing_of(database: Connection, identity: bytes | None, name: str) -> Listing:
    """Return which snapshots of a replica the file has, without reading them."""
    savers: dict[bytes, str] = {}
    last_id = 0
    largest = 0
    if _exists(database):
        query = (
            "SELECT id, digest, member, length(snapshot) FROM snapshots WHERE name = ? ORDER BY id"
        )
        for row_id, digest, member, size in database.execute(query, (name,)).fetchall():
            savers[digest] = member
            last_id = row_id
            largest = max(largest, size)
    return Listing(identity, savers, last_id, largest)


def read(database: Connection, name: str, digest: bytes) -> bytes:
    """Return a listed snapshot, unchecked."""
    query = "SELECT snapshot FROM snapshots WHERE name = ? AND digest = ?"
    rows: list[tuple[bytes]] = database.execute(query, (name, digest)).fetchall()
    ((snapshot,),) = rows
    return snapshot


def replace(
    database: Connection, name: str, replaced: Iterable[bytes], row: tuple[bytes, str, bytes]
) -> None:
    """Remove some snapshots, and add a row of a digest, a member's name and a snapshot."""
    database.execute(_SCHEMA)
    # The id is drawn before the removal, after which SQLite would use the old one again.
    ((last_id,),) = database.execute("SELECT coalesce(max(id), 0) FROM snapshots").fetchall()
    removal = "DELETE FROM snapshots WHERE name = ? AND digest = ?"
    database.executemany(removal, [(name, digest) for digest in replaced])
    insertion = "INSERT OR REPLACE INTO snapshots VALUES (?, ?, ?, ?, ?)"
    database.execute(insertion, (last_id + 1, name, *row))
