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


def test_a_worker_with_only_a_cluster_name_does_not_start_apart(old_worker, options):
    with old_worker("old", **options), pytest.raises(JoinError, match="plain=True"):
        start_member("new", cluster="shop", **options)


def test_an_unnamed_cluster_takes_a_name_in_a_full_restart_and_keeps_its_store(old_worker, options):
    with old_worker("old", **options) as old:
        assert old["runs"] == ["old"]

    with start_member("new", cluster="shop", **options) as new:
        assert work(new) == (["new", "old", "old at its end"], [])

    with old_worker("rollback", **options) as old:
        assert (old["keys"], old["runs"]) == (["new", "old", "old at its end", "rollback"], [])


def test_an_unnamed_cluster_takes_a_name_in_a_reload_and_keeps_its_store(old_worker, options):
    # The new worker outlasts the old one.
    with ExitStack() as new_workers, old_worker("old", **options):
        new = start_member("new", cluster="shop", plain=True, **options)
        new_workers.enter_context(new)
        assert work(new) == (["new", "old"], [])
        assert {member.name for member in new.members()} == {"new", "old"}

    with old_worker("rollback", **options) as old:
        assert (old["keys"], old["runs"]) == (["new", "old", "old at its end", "rollback"], [])
