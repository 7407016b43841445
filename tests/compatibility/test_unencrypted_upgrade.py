"""Today's members beside unencrypted members of the previous release, on one host.

``test_rolling_upgrade.py`` plays the whole upgrade of several hosts, under traffic.
"""

import json
import os
import random
import subprocess
import sys
from contextlib import ExitStack, contextmanager

import pytest

from tests.compatibility.mixed import PATIENCE
from tests.compatibility.versions import importing_from, unpack
from trio_gossip import ConfigError, JoinError, start_member

pytestmark = [pytest.mark.sockets, pytest.mark.long]

NAMED = "it belongs to the cluster 'shop', and this member to a cluster without a name"

OLD_WORKER = """
import json, sys
from trio_gossip import start_member

name, options = sys.argv[1:]
with start_member(name, **json.loads(options)) as member:
    member.wait_ready()
    runs = []
    member.run_once("migration", runs.append, name)
    member.shared.set(name, b"written")
    keys = sorted(item.key for item in member.shared.items())
    report = {"address": str(member.local.address), "runs": runs, "keys": keys}
    print(json.dumps(report), flush=True)
    sys.stdin.read()
    member.shared.set(f"{name} at its end", b"written")
"""


@pytest.fixture
def options(tmp_path):
    """Return the options of a worker that searches its host, which no other test shares."""
    host = ".".join(["127", *map(str, random.SystemRandom().choices(range(2, 255), k=3))])
    return {"bind": host, "store": str(tmp_path / "gossip.db"), "leave_linger": 0}


@pytest.fixture
def old_worker(tmp_path):
    """Return a function that runs a worker of the previous release, and yields its report."""
    code = unpack(tmp_path / "old")

    @contextmanager
    def old_worker(name, **options):
        with subprocess.Popen(
            [sys.executable, "-c", OLD_WORKER, name, json.dumps(options)],
            env=os.environ | importing_from(code),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        ) as process:
            try:
                yield json.loads(process.stdout.readline())
                process.stdin.close()
                assert process.wait(PATIENCE) == 0
            finally:
                process.kill()

    return old_worker


def work(member):
    """Do what the old worker does at its start, and return the keys and the migration's runs."""
    member = member.within(PATIENCE)
    member.wait_ready()
    runs = []
    member.run_once("migration", runs.append, member.local.name)
    member.shared.set(member.local.name, b"written")
    return sorted(item.key for item in member.shared.items()), runs


def test_a_member_without_plain_fails_at_an_unencrypted_seed_and_names_the_cure(old_worker):
    with old_worker("old", bind="127.0.0.1:0") as old:
        options = {"bind": "127.0.0.1:0", "join": [old["address"]]}
        with pytest.raises(JoinError, match="plain=True"):
            start_member("new", **options)

        with start_member("new", plain=True, **options) as new:
            assert work(new) == (["new", "old"], [])


def test_an_unchanged_worker_fails_beside_unnamed_ones_and_names_the_cure(old_worker, options):
    with old_worker("old", **options):
        with pytest.raises(ConfigError, match="plain=True"):
            start_member("new", **options)

        with start_member("new", plain=True, **options) as new:
            assert work(new) == (["new", "old"], [])


def saved_keys(old_worker, **options):
    """Roll back to a worker of the previous release, and return the keys that it starts with."""
    with old_worker("rollback", **options) as old:
        assert old["runs"] == []
    return [key for key in old["keys"] if key != "rollback"]


def test_a_worker_with_only_a_cluster_name_neither_starts_apart_nor_takes_the_store(
    old_worker, options
):
    with old_worker("old", **options), pytest.raises(JoinError, match="plain=True"):
        start_member("new", cluster="shop", **options)

    assert saved_keys(old_worker, **options) == ["old", "old at its end"]


def test_an_unnamed_cluster_takes_a_name_in_a_full_restart_and_keeps_its_store(old_worker, options):
    with old_worker("old", **options) as old:
        assert old["runs"] == ["old"]

    with start_member("new", cluster="shop", **options) as new:
        assert work(new) == (["new", "old", "old at its end"], [])

    assert saved_keys(old_worker, cluster="shop", **options) == ["new", "old", "old at its end"]


def test_an_unnamed_cluster_takes_a_name_in_a_reload_and_keeps_its_store(
    old_worker, options, tmp_path
):
    # The new worker outlasts the old one, and saves the write that the store refuses to that one.
    with ExitStack() as new_workers, old_worker("old", **options):
        new = start_member("new", cluster="shop", plain=True, **options)
        new_workers.enter_context(new)
        assert work(new) == (["new", "old"], [])
        assert {member.name for member in new.members()} == {"new", "old"}
        new.backup(tmp_path / "backup.db")  # it saves first, which records the name

    assert saved_keys(old_worker, cluster="shop", **options) == ["new", "old", "old at its end"]


def test_an_unnamed_worker_that_outlasts_the_named_ones_reports_its_unsaved_write(
    old_worker, options, capfd
):
    with (
        old_worker("old", **options),
        start_member("new", cluster="shop", plain=True, **options) as new,
    ):
        work(new)

    logged = capfd.readouterr().err
    assert "stopping with unsaved changes" in logged
    assert NAMED in logged


def test_a_rollback_without_the_name_fails_and_says_why(old_worker, options, capfd):
    with old_worker("old", **options):
        pass
    with start_member("new", cluster="shop", **options) as new:
        work(new)

    with pytest.raises(json.JSONDecodeError), old_worker("rollback", **options):  # no report
        pass
    assert NAMED in capfd.readouterr().err
