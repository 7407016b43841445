"""The manual's steps restore a backup, and let a cluster keep its store under another name."""

import re
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest

from tests.project.pages import DOCS, code_blocks
from trio_gossip import ConfigError, open_member

pytestmark = [pytest.mark.sockets, pytest.mark.long]

PAGE = (DOCS / "guides/store.md").read_text("utf-8")


def run_recipe(folder):
    """Run the recipe as it is printed, without any program on the PATH, such as ``sqlite3``."""
    (recipe,) = [block for block in code_blocks(PAGE, "python") if "UPDATE" in block]
    command = [sys.executable, "-I", "-c", recipe]
    return subprocess.run(
        command, cwd=folder, env={"PATH": ""}, capture_output=True, text=True, timeout=60
    )


def member(folder, name, **options):
    store = folder / "gossip.db"
    return open_member(None, "127.0.0.1:0", cluster=name, store=store, leave_linger=0, **options)


async def fill(cluster):
    cluster.shared.set_json("beta", True)
    cluster.expiring("revoked", ttl=3600).set_json("stolen", True)
    await cluster.run_once("migration-7", lambda: None)


async def assert_filled(cluster):
    runs = []
    await cluster.run_once("migration-7", runs.append, "again")
    assert not runs
    assert cluster.shared.get_json("beta") is True
    assert cluster.expiring("revoked", ttl=3600).get_json("stolen") is True


async def test_the_error_leads_to_a_recipe_that_keeps_the_data(tmp_path):
    async with member(tmp_path, "blog") as cluster:
        await fill(cluster)
    with pytest.raises(ConfigError) as refusal:
        async with member(tmp_path, "shop"):
            pass
    heading = re.search(r'"(.+)" in the manual \(docs/guides/store\.md\)', str(refusal.value))[1]
    assert f"\n## {heading}\n" in PAGE

    assert run_recipe(tmp_path).returncode == 0
    async with member(tmp_path, "shop") as cluster:
        await assert_filled(cluster)


async def test_a_cluster_gets_its_first_name_one_host_at_a_time(tmp_path):
    folder = tmp_path / "first"
    folder.mkdir()
    async with member(tmp_path, "") as last:
        seeds = [last.local.address]
        async with member(folder, "", join=seeds) as first:
            await fill(first)
        async with member(folder, "shop", join=seeds) as first:
            assert len(first.members()) == 2
            first.shared.set_json("meanwhile", True)
    async with member(tmp_path, "shop") as last:
        await assert_filled(last)
        assert last.shared.get_json("meanwhile") is True


async def test_a_backup_starts_a_copy_beside_its_running_original(tmp_path):
    folder = tmp_path / "copy"
    folder.mkdir()
    async with member(tmp_path, "blog") as original:
        await fill(original)
        await original.backup(folder / "gossip.db")
        assert run_recipe(folder).returncode == 0
        async with member(folder, "shop") as copy:
            await assert_filled(copy)
    async with member(tmp_path, "blog") as original:
        await assert_filled(original)


def test_the_recipe_fails_for_a_wrong_path_and_creates_no_file(tmp_path):
    assert "unable to open database file" in run_recipe(tmp_path).stderr
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("journal_mode", ["DELETE", "WAL"])
async def test_the_steps_of_a_restore_undo_later_writes_after_a_crash(tmp_path, journal_mode):
    running = tmp_path / "running"
    crashed = tmp_path / "crashed"
    running.mkdir()
    async with member(running, "shop") as cluster:
        await fill(cluster)
    with closing(sqlite3.connect(running / "gossip.db")) as tool:
        # While a tool has the file open, SQLite keeps the write-ahead log beside it.
        tool.execute(f"PRAGMA journal_mode = {journal_mode}").fetchall()
        tool.execute("SELECT count(*) FROM sqlite_master").fetchall()
        async with member(running, "shop") as cluster:
            await cluster.backup(tmp_path / "backup.db")
            cluster.shared.set_json("beta", False)
        crashed.mkdir()
        for name in ("gossip.db", "gossip.db-wal"):  # Windows locks the others against reading
            if (running / name).exists():
                shutil.copy(running / name, crashed)
    assert (crashed / "gossip.db-wal").exists() == (journal_mode == "WAL")

    (steps,) = [part for part in PAGE.split("\n\n") if part.startswith("To restore")]
    for name in re.findall(r"`(gossip\.db-\w+)`", steps):
        (crashed / name).unlink(missing_ok=True)
    shutil.copy(tmp_path / "backup.db", crashed / "gossip.db")
    async with member(crashed, "shop") as cluster:
        await assert_filled(cluster)
