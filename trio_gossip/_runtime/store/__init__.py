"""The store: a SQLite file that keeps replicated records while no member runs.

Importing any part of it raises ConfigError if Python has no SQLite that can run its statements.

``keeper.py`` loads the file before the engine starts. Changes go into a backlog (``table.py``),
which decides the order in which they are saved. A thread (``writer.py``) saves it on a timer. It
writes nothing to a file that is read late, or has replaced another, until the member has judged
that file. ``file.py`` has the format, ``locks.py`` the locks, and ``backup.py`` makes backups. The
test kit runs the same code on a database in memory.

``filling.py`` records whether the file has ever held the cluster's keys.

A replica saves itself through ``snapshots.py``, in the format of ``snapshot_table.py``.
"""

from contextlib import closing

from trio_gossip._model.errors import ConfigError


def _check_sqlite() -> None:
    """Try the newest features that the store uses, so that no version that has them is refused."""
    needs = "a store needs SQLite 3.22 or later, but this Python has"
    try:
        import sqlite3
    except ImportError as error:
        raise ConfigError(f"{needs} none ({error}); install a Python with sqlite3") from None
    with closing(sqlite3.Connection(":memory:")) as database:
        try:
            database.execute("SELECT column1 FROM (VALUES (1), (2)), pragma_user_version").close()
        except sqlite3.OperationalError:
            version = sqlite3.sqlite_version
            raise ConfigError(f"{needs} {version}; upgrade SQLite or Python") from None


_check_sqlite()
