"""Backups of a store, by the command and by a member."""

import asyncio
import os
import sqlite3
import stat
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from unittest import mock

import pytest

from tests.cli.processes import environment, refusal, run
from tests.runtime.store.files import SPOILED, contents, opened, write
from trio_gossip import ConfigError, open_member, start_member
from trio_gossip._runtime.store import backup, location, writer
from trio_gossip._runtime.store.file import StoreFile
from trio_gossip._runtime.store.location import Location
from trio_gossip._runtime.store.locks import LockedError

OPTIONS = {"bind": "127.0.0.1:0", "cluster": "shop", "leave_linger": 0}


@pytest.fixture
def path(tmp_path):
    write(opened(path := tmp_path / "gossip.db"), "max", flag=b"precious")
    return path


@pytest.fixture
def target(tmp_path):
    write(opened(target := tmp_path / "backup.db"), "max", flag=b"previous")
    Path(f"{target}-lock").unlink()
    return target


def files(folder):
    return {each.name: each.is_file() and each.read_bytes() for each in folder.iterdir()}


def test_the_command_replaces_a_backup_with_a_private_copy_of_all_tables(path, target):
    write(opened(path), "sets", k=b"ab")
    before = files(path.parent)
    assert run("backup", path, target).exit_code == 0
    assert contents(target) == {("max", "flag"): b"precious", ("sets", "k"): b"ab"}
    assert stat.S_IMODE(target.stat().st_mode) == 0o600
    assert files(path.parent) == before | {target.name: target.read_bytes()}


def test_the_copy_is_synced_before_it_is_renamed_and_the_directory_after(path, target, monkeypatch):
    synced = []
    monkeypatch.setattr(
        os, "fsync", lambda fd: synced.append((os.fstat(fd).st_ino, target.stat().st_ino))
    )
    old = target.stat().st_ino
    run("backup", path, target)
    new = target.stat().st_ino
    assert synced == [(new, old), (path.parent.stat().st_ino, new)]


NO_STORE = {name: each for name, each in SPOILED.items() if name != "cluster"} | {
    "missing": (Path.unlink, "does not exist"),
    "empty": (lambda path: path.write_bytes(b""), "is empty"),
}


@pytest.mark.parametrize(("spoil", "message"), NO_STORE.values(), ids=NO_STORE)
def test_what_is_no_intact_store_does_not_replace_a_backup(path, target, spoil, message):
    spoil(path)
    before = files(path.parent)
    with pytest.raises(ConfigError, match=f"cannot back up .*{message}"):
        backup.back_up(Location(path), target)
    assert files(path.parent) == before


@pytest.mark.parametrize(
    ("name", "message"),
    [
        *((name, "of the store itself") for name in ("gossip.db", "soft", "hard")),
        *((f"gossip.db-{end}", "of the store itself") for end in ("lock", "journal")),
        (".", "not a regular file"),
        ("pipe", "not a regular file"),
        ("missing/backup.db", "missing is not a directory"),
        ("other.db", "would apply"),
        ("app.py", "is no earlier backup"),
        ("live.db", "the store comes first"),
        ("", "backup is an empty string"),
    ],
)
def test_a_wrong_target_is_refused_in_one_line(path, monkeypatch, name, message):
    monkeypatch.chdir(path.parent)
    Path("soft").symlink_to(path)
    Path("hard").hardlink_to(path)
    Path("other.db-journal").touch()
    Path("app.py").write_text("import this")
    write(opened(Path("live.db")), "max", flag=b"newer")
    os.mkfifo("pipe")
    before = files(path.parent)
    assert message in refusal("backup", path, name)
    assert files(path.parent) == before


@pytest.mark.long
def test_a_backup_that_a_member_has_opened_is_replaced_again_once_it_is_removed(path, target):
    write(opened(target), "max", flag=b"tried")
    assert f"has used the target as its store ({target}-lock" in refusal("backup", path, target)
    target.unlink()
    assert [run("backup", path, target).exit_code for _ in range(2)] == [0, 0]


def test_a_backup_waits_for_a_locked_store(path, target, monkeypatch):
    errors, copy_to = [LockedError()] * 3, StoreFile.copy_to

    def copy_later(self, copy):
        if errors:
            raise errors.pop()
        copy_to(self, copy)

    monkeypatch.setattr(StoreFile, "copy_to", copy_later)
    assert run("backup", path, target).exit_code == 0


def test_a_store_that_stays_locked_fails_the_command(path, target, monkeypatch):
    monkeypatch.setattr(location, "BUSY_SECONDS", 0)
    monkeypatch.setattr(backup, "BACKUP_SECONDS", 0)
    before = files(path.parent)
    with closing(sqlite3.connect(path, isolation_level=None)) as other:
        other.execute("BEGIN EXCLUSIVE")
        done = run("backup", path, target)
    line = f"trio-gossip: cannot back up {path} to {target}: another process has locked it\n"
    assert (done.exit_code, done.stderr) == (1, line)
    assert files(path.parent) == before


WRITER = """
import itertools, sys, time
from tests.runtime.store.files import opened, write
from trio_gossip._runtime.store import location
location.BUSY_SECONDS = 60
file = opened(sys.argv[1])
for number in itertools.count():
    write(file, "max", **{f"key {key}": b"%08d" % number * 100 for key in range(200)})
    print(flush=True)
    time.sleep(0.005)  # like a member, it leaves the file to others in between
"""


@pytest.mark.long
def test_each_backup_has_whole_transactions_of_a_process_that_keeps_writing(path, target):
    command = [sys.executable, "-c", WRITER, path]
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=environment()) as process:
        try:
            seen = set()
            while len(seen) < 20:
                assert process.stdout.readline()
                assert run("backup", path, target).exit_code == 0
                (value,) = set(contents(target).values()) - {b"precious"}
                seen.add(value)
        finally:
            process.kill()


@pytest.mark.long
@pytest.mark.sockets
@pytest.mark.parametrize("is_removed", [False, True])
def test_a_member_saves_its_keys_before_it_makes_a_backup(path, target, monkeypatch, is_removed):
    monkeypatch.setattr(writer, "SAVE_SECONDS", 3600.0)

    async def on_asyncio():
        async with open_member(store=path, **OPTIONS) as cluster:
            cluster.shared.set("late", b"2")
            if is_removed:
                path.unlink()
            await cluster.backup(target)

    with start_member(store=path, **OPTIONS) as cluster:
        cluster.shared.set("early", b"1")
        cluster.backup(target)
    assert ("shared", "early") in contents(target)
    asyncio.run(on_asyncio())
    with start_member(store=target, **OPTIONS) as cluster:
        assert sorted(item.key for item in cluster.shared.items()) == ["early", "late"]


async def test_a_member_without_a_store_makes_no_backup(gossip_network):
    async with gossip_network.cluster("a") as a:
        with pytest.raises(ConfigError, match="without a store"):
            await a.backup("backup.db")


async def test_a_member_that_cannot_save_makes_no_backup(gossip_network):
    async with gossip_network.cluster("a", store="gossip.db") as a:
        with gossip_network.lock_store("a"):
            a.shared.set("key", b"1")
            with pytest.raises(OSError, match=r"no backup was made: .* has locked it"):
                await a.backup("backup.db")


@pytest.mark.long
async def test_a_backup_in_the_kit_stays_on_the_simulated_disk(gossip_network, tmp_path):
    async with gossip_network.cluster("a", store=tmp_path / "gossip.db") as a:
        a.shared.set("key", b"1")
        await a.backup(tmp_path / "backup.db")
        a.shared.set("key", b"2")
        with pytest.raises(ConfigError, match="of the store itself"):
            await a.backup(tmp_path / "gossip.db")
    async with gossip_network.cluster("a", store=tmp_path / "backup.db") as a:
        assert a.shared.get("key") == b"1"
    assert not files(tmp_path)


def test_a_backup_works_while_tracing_wraps_connections(path, target, monkeypatch):
    connect = sqlite3.connect
    # OpenTelemetry's instrumentation returns such a proxy.
    monkeypatch.setattr(sqlite3, "connect", lambda *a, **k: mock.Mock(wraps=connect(*a, **k)))
    assert run("backup", path, target).exit_code == 0
    monkeypatch.undo()
    assert contents(target) == {("max", "flag"): b"precious"}
