"""A keeper with one table and a file in memory, on a member whose own tables are not stored."""

from tests.runtime.scripted_cluster import ScriptedCluster
from tests.runtime.store.files import TABLES, read_all, write
from trio_gossip._runtime.store.file import StoreFile
from trio_gossip._runtime.store.keeper import Keeper
from trio_gossip._runtime.store.table import Table
from trio_gossip.testing.kit.disk import MemoryFile


def file_with(**records):
    """Return a store in memory that has some records in the table ``max``."""
    location = MemoryFile("gossip.db")
    write_to(location, "max", **records)
    return location


def write_to(location, table, **records):
    """Save records as another process does."""
    file = StoreFile(location, "shop", TABLES | {table: Table(table, max, None, None)})
    read_all(file)
    assert write(file, table, **records)


def saved_in(location):
    found = read_all(StoreFile(location, "shop", {}))
    return {key: record for (_, key), record in found.items()}


def replace(location, other):
    other.database.backup(location.database)


def empty(location):
    replace(location, MemoryFile("empty.db"))


def spoil(location):
    location.database.execute("PRAGMA application_id = 1")


class Stored(ScriptedCluster):
    """A member with a keeper that the test loads and runs.

    Attributes:
        rows: The member's copy of the table.
        judged: A copy of ``rows`` for each call of the table's ``judge``.
        can_judge: Returns the result of that call.
        after_page: Called whenever rows have been loaded.
    """

    def __init__(self, nursery):
        super().__init__(nursery)
        self.is_locked = False
        self.backup = MemoryFile("backup.db")
        self.file = MemoryFile("gossip.db", lambda: self.is_locked, lambda path: self.backup)
        self.rows = {}
        self.judged = []
        self.can_judge = lambda: True
        self.after_page = lambda: None

    @classmethod
    async def holding(cls, nursery, **records):
        """Start a member whose file has some records."""
        me = await cls.start(nursery, cluster="shop", leave_linger=0)
        write_to(me.file, "max", **records)
        me.readiness = me.features.readiness
        me.keeper = Keeper(me.driver, me.readiness, me.file)
        me.keeper.add(Table("max", max, me._load, me.rows.items, judge=me._judge))
        return me

    def _load(self, rows, is_running):
        self.rows.update(rows)
        self.after_page()

    def _judge(self):
        self.judged.append(dict(self.rows))
        return self.can_judge()

    def set(self, key, record=b"1"):
        self.rows[key] = record
        self.keeper.backlog.put("max", key, record)

    def step_writer(self):
        """Let the writer take a step now, as its thread can at any time."""
        self.keeper._writer.step()
