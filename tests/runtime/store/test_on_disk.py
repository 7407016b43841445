"""Members with a real store: kills, forks, threads, and file systems that fail."""

import errno
import math
import os
import shutil
import subprocess
import sys
import tempfile
import threading
from functools import partial
from pathlib import Path

import pytest
import trio

from tests.cli.processes import IMPORTS, agent, refusal, run, run_python
from tests.compatibility.mixed import PATIENCE
from tests.process.forked import run_forked
from tests.tiers import slow
from trio_gossip import Config, ConfigError, open_member, serve_cluster, start_member
from trio_gossip._bootstrap import member as bootstrap
from trio_gossip._bootstrap.start import wait_for_start
from trio_gossip._runtime.store import keeper, writer
from trio_gossip._runtime.store.file import StoreFile
from trio_gossip._runtime.store.location import Location
from trio_gossip_transports import MemoryNetwork

pytestmark = [pytest.mark.sockets, pytest.mark.long]

HERE = "127.0.0.1:0"


@pytest.fixture
def path(tmp_path):
    return tmp_path / "gossip.db"


def member(path, **options):
    return open_member(None, HERE, store=path, leave_linger=0, **options)


@pytest.mark.parametrize("end", ["normally", "by an exception", "cancelled"])
async def test_the_last_write_is_saved_however_the_block_ends(path, end):
    try:
        with trio.CancelScope() as scope:
            async with member(path) as cluster:
                cluster.shared.set("key", b"value")
                if end == "cancelled":
                    scope.cancel()
                    await trio.sleep_forever()
                assert end == "normally"
    except AssertionError:
        pass
    async with member(path) as cluster:
        assert cluster.shared.get("key") == b"value"


async def test_a_member_that_is_cancelled_without_a_drain_saves_its_last_write(path):
    async with trio.open_nursery() as nursery:
        serve = partial(serve_cluster, Config.lan(name="a"), MemoryNetwork().transport("a"))
        cluster = await nursery.start(partial(serve, store=path))
        cluster.shared.set("key", b"value")
        nursery.cancel_scope.cancel()
    async with member(path) as cluster:
        assert cluster.shared.get("key") == b"value"


@pytest.mark.parametrize("last_step", ["nothing", "write", "backup"])
async def test_a_file_that_is_deleted_just_before_the_end_is_made_again(
    path, monkeypatch, last_step
):
    def contents(file):
        return StoreFile(Location(file), None, {}).read()[0]

    monkeypatch.setattr(writer, "SAVE_SECONDS", 3600.0)
    monkeypatch.setattr(keeper, "REFRESH_SECONDS", PATIENCE)
    async with member(path) as cluster:
        cluster.shared.set("key", b"value")
        await cluster.backup(copy := path.with_name("copy.db"))
        path.unlink()
        if last_step == "write":
            cluster.shared.set("last", b"value")
        elif last_step == "backup":
            await cluster.backup(copy)
    found = contents(copy if last_step == "backup" else path)
    assert "key" in dict(found["shared"])
    assert len(found["lineage"]) == 2


async def test_a_file_that_arrives_too_late_to_be_judged_is_not_refilled(path, monkeypatch, caplog):
    async with member(old := path.with_name("old.db")) as cluster:
        cluster.shared.set("old", b"value")
    monkeypatch.setattr(writer, "SAVE_SECONDS", 3600.0)
    monkeypatch.setattr(keeper, "REFRESH_SECONDS", PATIENCE)
    async with trio.open_nursery() as nursery:
        serve = partial(serve_cluster, Config.lan(name="a"), MemoryNetwork().transport("a"))
        cluster = await nursery.start(partial(serve, store=path))
        cluster.shared.delete("other")
        await cluster.backup(path.with_name("copy.db"))
        nursery.cancel_scope.cancel()
        old.replace(path)
    assert [*dict(StoreFile(Location(path), None, {}).read()[0]["shared"])] == ["old"]
    assert "stopping with unsaved changes" in caplog.text


async def test_a_block_begins_with_what_a_worker_saved_during_the_join(path, monkeypatch):
    async def join_slowly(*arguments):
        monkeypatch.setattr(bootstrap, "wait_for_start", wait_for_start)
        async with member(path) as old:
            old.shared.set("key", b"last words")
        await wait_for_start(*arguments)

    monkeypatch.setattr(writer, "READ_SECONDS", 3600.0)
    monkeypatch.setattr(keeper, "REFRESH_SECONDS", PATIENCE)
    monkeypatch.setattr(bootstrap, "wait_for_start", join_slowly)
    async with member(path) as cluster:
        assert cluster.shared.get("key") == b"last words"


async def test_a_write_is_saved_while_the_program_blocks_its_event_loop(path, monkeypatch):
    saved, threads, write = threading.Event(), set(), StoreFile.write
    connect = Location.connect

    def write_and_tell(self, batch):
        is_written = write(self, batch)
        if batch.writes:
            saved.set()
        return is_written

    def connect_and_tell(self, **options):
        threads.add(threading.current_thread())
        return connect(self, **options)

    monkeypatch.setattr(StoreFile, "write", write_and_tell)
    monkeypatch.setattr(Location, "connect", connect_and_tell)
    async with member(path) as cluster:
        cluster.shared.set("key", b"value")
        assert saved.wait(PATIENCE)
    (thread,) = threads
    assert thread is not threading.current_thread()
    thread.join(PATIENCE)
    assert not thread.is_alive()


@pytest.mark.parametrize("kills", ["20", slow("100")])
def test_the_file_opens_after_each_of_a_hundred_kills(path, kills):
    command = [sys.executable, Path(__file__).with_name("killed_writers.py"), path, kills, "0"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=10 * PATIENCE)
    assert done.returncode == 0, done.stderr
    interrupted, keys = map(int, done.stdout.split())
    assert interrupted, "no kill hit a transaction"
    assert keys == 100


def test_a_kill_at_each_commit_of_a_once_only_job_leaves_all_its_writes_or_a_repeat(path):
    command = [sys.executable, Path(__file__).with_name("killed_import.py"), path]
    done = subprocess.run(command, capture_output=True, text=True, timeout=10 * PATIENCE)
    assert done.returncode == 0, done.stderr
    outcomes = done.stdout.splitlines()
    assert set(outcomes) == {"repeated", "whole"}
    assert outcomes.count("repeated") >= 5, "the writes took too few transactions"
    assert outcomes[-1] == "whole"  # that kill came after `run_once` had returned


FORKING = """
import itertools, os, sys
from trio_gossip import start_member
from trio_gossip._runtime.store import writer
writer.SAVE_SECONDS = 0.0
options = {"bind": "127.0.0.1:0", "store": sys.argv[1], "leave_linger": 0}
with start_member("parent", **options) as parent:
    for number in range(10):
        for key in range(100):
            parent.shared.set(f"parent/{key}", bytes(1000 + number))
        if not (pid := os.fork()):
            with start_member("child", **options) as child:
                child.shared.set(f"child/{number}", b"")
            os._exit(0)
        os.waitpid(pid, 0)
with start_member("reader", **options) as reader:
    print(len(reader.shared.items("child/")))
"""


def test_a_forked_child_can_use_the_store_that_its_parent_is_writing(path):
    assert run_forked(IMPORTS, FORKING, path).stdout == "10\n"


FAILING = """
import os, subprocess, sys, time
from trio_gossip import ConfigError, start_member
folder, cause = sys.argv[1:]
def mount(*options):
    # Without a source, a remount repeats the option uid=, which is not valid in this namespace.
    subprocess.run(["mount", *options, "tmpfs", folder], check=True)
def start(name="gossip.db"):
    return start_member("a", "127.0.0.1:0", store=f"{folder}/{name}", leave_linger=0)
def wait_until(condition):
    while not condition():
        time.sleep(0.01)  # no event reports trouble
def is_failing():
    return (cluster.trouble() or "-")[0] == "not saving"
mount("-t", "tmpfs", "-o", "size=1m")
with start() as cluster:
    cluster.shared.set("early", b"1")
if cause == "full":
    subprocess.run(["cp", "/dev/zero", f"{folder}/filler"], capture_output=True)
else:
    mount("-o", "remount,ro")
try:
    with start("new.db") as cluster:
        wait_until(is_failing)
    print("started")
except ConfigError as error:
    print("refused" if "read-only file system" in str(error) else error)
with start() as cluster:
    print(len(cluster.shared.items()), cluster.is_ready)
    cluster.shared.set("late", b"1")
    wait_until(is_failing)
    os.remove(f"{folder}/filler") if cause == "full" else mount("-o", "remount,rw")
    wait_until(lambda: not is_failing())
with start() as cluster:
    print(len(cluster.shared.items()))
"""


@pytest.mark.parametrize(("cause", "new_store"), [("full", "started"), ("read-only", "refused")])
def test_a_member_starts_and_recovers_on_a_real_file_system_that_fails(tmp_path, cause, new_store):
    private = ["unshare", "--mount", "--map-root-user"]
    trial = [*private, "mount", "-t", "tmpfs", "tmpfs", tmp_path]
    if not shutil.which("unshare") or subprocess.run(trial, capture_output=True).returncode:
        pytest.skip("needs a mount namespace")
    command = [*private, sys.executable, "-c", FAILING, tmp_path, cause]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
    assert done.stdout == f"{new_store}\n1 True\n2\n", done.stderr
    assert cause in done.stderr


def test_a_damaged_store_stops_the_start_of_a_program_and_of_an_agent(path):
    path.write_text("not a database")
    with pytest.raises(ConfigError, match=r"gossip\.db: it is damaged, or is not a store"):
        start_member("a", HERE, store=path)
    options = ("agent", "--bind", HERE, "--store", path)
    assert "it is damaged" in refusal(*options, "--check-config")
    assert path.read_text() == "not a database"
    path.unlink()
    assert run(*options, "--check-config").exit_code == 0
    assert not list(path.parent.iterdir())


WITHOUT_SQLITE = """
import sqlite3, sys
from tests.cli.processes import refusal
from trio_gossip import ConfigError, start_member
from trio_gossip.testing import GossipNetwork
class Old(sqlite3.Connection):
    def execute(self, *_):
        raise sqlite3.OperationalError("no such column: column1")
store, version = sys.argv[1:]
if version == "none":
    sys.modules["sqlite3"] = None
else:
    sqlite3.Connection, sqlite3.sqlite_version = Old, version
print(refusal("agent", "--bind", "127.0.0.1:0", "--check-config", "--store", store), end="")
print(refusal("backup", store, store + "2"), end="")
async def in_kit():
    async with network.cluster("a", store=store):
        pass
network = GossipNetwork()
for use in (lambda: start_member("a", "127.0.0.1:0", store=store), lambda: network.run(in_kit)):
    try:
        use()
    except ConfigError as error:
        print(error)
"""


@pytest.mark.parametrize("version", ["3.7.17", "none"])
def test_an_sqlite_that_is_too_old_or_missing_is_named_in_one_line(path, version):
    done = run_forked(IMPORTS, WITHOUT_SQLITE, path, version)
    text = f"needs SQLite 3.22 or later, but this Python has {version}"
    assert [text in line for line in done.stdout.splitlines()] == [True] * 4, done


AS_NOBODY = """
import os, sys
from trio_gossip import ConfigError, start_member
from tests.cli.processes import refusal, run
options = ("agent", "--bind", "127.0.0.1:0", "--check-config", "--store")
os.chdir(sys.argv[1])
with start_member("a", "127.0.0.1:0", store="data/gossip.db", leave_linger=0):
    run(*options, "data/gossip.db")  # the other user may be unable to import the modules
if len(sys.argv) > 2:
    os.chmod(sys.argv[2], 0o700 if os.geteuid() == 0 else 0)
else:
    os.remove("data/gossip.db")
    os.chmod("data", 0o555)
if os.geteuid() == 0:
    os.setuid(65534)
print(refusal(*options, "data/gossip.db"))
try:
    start_member("a", "127.0.0.1:0", store="data/gossip.db")
except ConfigError as error:
    print(error)
"""


@pytest.mark.parametrize("closed", ["data/gossip.db", "data"])
def test_a_store_that_may_not_be_opened_stops_the_start_with_its_owner_and_mode(closed):
    with tempfile.TemporaryDirectory() as folder:  # only its owner can reach tmp_path
        Path(folder, "data").mkdir()
        Path(folder).chmod(0o755)
        done = run_forked(IMPORTS, AS_NOBODY, folder, closed)
    what = "it" if closed.endswith(".db") else "/data"
    mode = "0700" if os.geteuid() == 0 else "0000"
    text = f"{what} has the owner {os.geteuid()} and the mode {mode}"
    assert done.stdout.count(text) == done.stdout.count("permission denied") == 2, done


def test_a_store_that_may_not_be_created_stops_the_start_with_its_directorys_mode():
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "data").mkdir()
        Path(folder).chmod(0o755)
        done = run_forked(IMPORTS, AS_NOBODY, folder)
    text = f"/data has the owner {os.geteuid()} and the mode 0555"
    assert done.stdout.count(text) == done.stdout.count("permission denied") == 2, done


@pytest.mark.parametrize("code", [errno.EIO, errno.EDQUOT])
async def test_a_passing_error_in_creating_the_store_does_not_stop_the_start(
    path, monkeypatch, code
):
    def fail(**_):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(tempfile, "TemporaryFile", fail)
    async with member(path) as cluster:
        assert cluster.is_ready


async def test_a_start_does_not_wait_for_a_writer_that_has_failed_already(tmp_path, monkeypatch):
    class FastWriter(writer.WriterThread):
        def __init__(self, step, _stepped):
            step()

        wake = stop = lambda _: None

    monkeypatch.setattr(keeper, "WriterThread", FastWriter)
    monkeypatch.setattr(keeper, "HUNG_SECONDS", math.inf)
    with trio.fail_after(PATIENCE), pytest.raises(ConfigError, match="not a regular file"):
        async with member(tmp_path):
            pass


@pytest.mark.parametrize(
    ("store", "message"),
    [
        ("", "an empty string"),
        (":memory:", "would keep nothing"),
        ("sqlite:///gossip.db", "is a URL"),
        ("file:gossip.db", "is a URL"),
        ("data/", "names a directory"),
        (True, "store must be a path or None, not bool"),
    ],
)
def test_a_store_that_is_no_path_of_a_file_creates_none(tmp_path, monkeypatch, store, message):
    monkeypatch.chdir(tmp_path)
    with pytest.raises((ConfigError, TypeError), match=message):
        start_member("a", HERE, store=store)
    assert not list(tmp_path.iterdir())


def test_a_tilde_means_the_home_directory(path, monkeypatch):
    monkeypatch.setenv("HOME", os.fspath(path.parent))
    with start_member("a", HERE, store=f"~/{path.name}") as cluster:
        cluster.shared.set("key", b"value")
    assert path.exists()


async def test_an_agent_keeps_the_keys_of_a_program(path):
    async with agent("keeper", "--store", os.fspath(path)) as (running, address):
        async with member(None, join=[address]) as cluster:
            cluster.shared.set("key", b"value")
        running.process.terminate()
        assert await running.end() == 0
    async with member(path) as cluster:
        assert cluster.shared.get("key") == b"value"


@pytest.mark.usefixtures("unmeasured_children")
def test_nothing_of_the_store_is_imported_without_one():
    code = """
import sys
from trio_gossip import start_member
with start_member("a", "127.0.0.1:0", leave_linger=0) as cluster:
    cluster.shared.set("key", b"value")
import trio_gossip.testing.kit.on_asyncio
print([name for name in sys.modules if "sqlite" in name or "_runtime.store" in name])
"""
    assert run_python(code).stdout == "[]\n"
