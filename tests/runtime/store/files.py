"""Writing, reading and spoiling a store's file."""

import os
import sqlite3
from contextlib import closing

from trio_gossip._runtime.store.file import StoreFile
from trio_gossip._runtime.store.location import Location
from trio_gossip._runtime.store.table import Batch, Table


def union(one, other):
    return bytes(sorted({*one, *other}))


TABLES = {name: Table(name, merge, None, None) for name, merge in (("max", max), ("sets", union))}


def read_all(file):
    found, is_last = {}, False
    while not is_last:
        rows, is_last = file.read()
        found |= {(name, key): record for name in rows for key, record in rows[name]}
    return found


def opened(path, cluster="shop", tables=TABLES):
    file = StoreFile(Location(path), cluster, tables)
    read_all(file)
    return file


def contents(path):
    return read_all(StoreFile(Location(path), "shop", {}))


def write(file, name, **records):
    return file.write(Batch([], [((name, key), record) for key, record in records.items()]))


def execute(path, statement):
    with closing(sqlite3.connect(path, isolation_level=None)) as database:
        database.execute(statement)


def replace_bytes(path, old, new):
    assert old in path.read_bytes()
    path.write_bytes(path.read_bytes().replace(old, new))


def another_database(path):
    path.unlink()
    execute(path, "CREATE TABLE customers (name)")


SPOILED = {
    "text": (lambda path: path.write_text("not a database\n" * 20), "is not a store"),
    "one byte": (lambda path: path.write_text("x"), "is not a store"),
    "cut short": (lambda path: os.truncate(path, path.stat().st_size - 4096), "damaged"),
    "a value": (lambda path: replace_bytes(path, b"precious", b"pernicio"), "wrong checksum"),
    "a key": (lambda path: replace_bytes(path, b"flag", b"flog"), "wrong checksum"),
    "no table": (lambda path: execute(path, "DROP TABLE records"), "damaged"),
    "newer": (lambda path: execute(path, "PRAGMA user_version = 2"), "format 2.*upgrade"),
    "foreign": (another_database, "another program"),
    "cluster": (lambda path: execute(path, "UPDATE about SET cluster = 'blog'"), "'blog'.*'shop'"),
}
