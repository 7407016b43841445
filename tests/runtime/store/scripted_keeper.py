"""A keeper with one table and a file in memory, whose member does only what a test makes it do."""

from tests.runtime.feature_host import FeatureHost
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


class Stored(FeatureHost):
    """A member with a store, which has the given records at first.

    Attributes:
        rows: The member's copy of the table.
        judged: A copy of ``rows`` for each call of ``on_read``.
        can_judge: The result of ``on_read``.
        after_page: Called whenever rows have been loaded.
    """

    def __init__(self, nursery, **records):
        super().__init__(nursery, cluster="shop")
        self.is_locked = False
        self.backup = MemoryFile("backup.db")
        self.file = MemoryFile("gossip.db", lambda: self.is_locked, lambda path: self.backup)
        write_to(self.file, "max", **records)
        self.rows = {}
        self.judged = []
        self.can_judge = True
        self.keeper = Keeper(self, self.readiness, self.file)
        self.keeper.add(Table("max", max, self._load, self.rows.items))
        self.keeper.on_read = self._judge
        self.after_page = lambda: None

    def _load(self, rows, is_running):
        self.rows.update(rows)
        self.after_page()

    def _judge(self):
        self.judged.append(dict(self.rows))
        return self.can_judge

    async def start(self):
        await self.keeper.load()
        self.nursery.start_soon(self.keeper.run)

    def set(self, key, record=b"1"):
        self.rows[key] = record
        self.keeper.backlog.put("max", key, record)

    def step_writer(self):
        """Let the writer take a step now, as its thread can at any time."""
        self.keeper._writer.step()
