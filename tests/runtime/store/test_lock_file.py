"""The lock file, which keeps processes apart when SQLite's own locks have been dropped."""

import errno
import fcntl
import os
import tempfile
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.cli.processes import run_python
from tests.runtime.store.files import contents, opened, read_all, write
from trio_gossip._runtime.store import location, locks
from trio_gossip._runtime.store.location import Location
from trio_gossip._runtime.store.locks import LockedError


@pytest.fixture
def path(tmp_path, monkeypatch):
    monkeypatch.setattr(location, "BUSY_SECONDS", 0)
    write(opened(path := tmp_path / "gossip.db"), "max", k=b"1")
    return path


@contextmanager
def held(path, kind):
    with Path(f"{path}-lock").open() as file:
        fcntl.flock(file, kind | fcntl.LOCK_NB)
        yield


WRITE = """
import sys
from tests.runtime.store.files import opened, write
write(opened(sys.argv[1]), "max", k=b"2")
"""


@pytest.mark.long
def test_a_transaction_keeps_other_processes_out_after_its_process_has_read_the_files(path):
    (link := path.with_name("link.db")).symlink_to(path)
    with opened(link).transaction(is_writing=True):
        for each in path.parent.iterdir():
            each.read_bytes()
        assert "LockedError" in run_python(WRITE, str(path)).stderr
    assert run_python(WRITE, str(path)).returncode == 0


def test_readers_share_the_lock_and_a_writer_needs_it_alone(path):
    file = opened(path)
    with held(path, fcntl.LOCK_SH):
        read_all(file)
        with pytest.raises(LockedError):
            write(file, "max", k=b"2")
    with held(path, fcntl.LOCK_EX), pytest.raises(LockedError):
        file.read()


def test_a_reader_needs_no_lock_file_and_only_a_writer_creates_it(path):
    (lock := Path(f"{path}-lock")).unlink()
    file = opened(path)
    assert not lock.exists()
    write(file, "max", k=b"2")
    assert lock.exists()


def test_a_file_system_without_flock_still_has_a_store(path, monkeypatch):
    def flock(*_):
        raise OSError(errno.ENOLCK, "No locks available")

    monkeypatch.setattr(fcntl, "flock", flock)
    write(opened(path), "max", k=b"2")
    assert contents(path) == {("max", "k"): b"2"}


def test_a_copy_of_the_descriptor_does_not_prolong_the_lock(path):
    """A child that C code forks runs no hook, and keeps such a copy."""
    with Location(path).connect(is_writing=True):
        copy = os.dup(locks.transactions.descriptor)
    with os.fdopen(copy), held(path, fcntl.LOCK_EX):
        pass


ORPHAN = """
import os, sys
from tests.runtime.store.files import opened, write
from trio_gossip._runtime.store import location, locks
locks.FORK_SECONDS, location.BUSY_SECONDS = 0, 10
with locks.transactions.lock, locks.hold_lock_file(sys.argv[1] + "-lock", 10, is_writing=True):
    if not os.fork():
        print(write(opened(sys.argv[1]), "max", k=b"2"), flush=True)
    os._exit(0)
"""


@pytest.mark.long
def test_a_child_does_not_keep_the_lock_of_a_parent_that_has_died(path):
    assert run_python(ORPHAN, str(path)).stdout == "True\n"


AFTER_SUDO = """
import os, sys
from tests.runtime.store.files import opened, write
path = sys.argv[1]
write(opened(path), "max", k=b"1")
for each in (os.path.dirname(path), path):
    os.chown(each, 65534, -1)
os.setuid(65534)
print(write(opened(path), "max", k=b"2"), os.stat(path + "-lock").st_uid)
"""


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to act as a second user")
def test_the_new_owner_of_a_store_replaces_the_lock_file_of_the_old_one():
    with tempfile.TemporaryDirectory() as folder:  # only its owner can reach tmp_path
        done = run_python(AFTER_SUDO, f"{folder}/gossip.db")
    assert done.stdout == "True 65534\n", done.stderr
