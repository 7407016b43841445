"""Readiness, the handover, the store and the version shown, beside a process of each release."""

import json
import subprocess
import sys

import pytest

from tests.compatibility.mixed import HOST, PATIENCE
from tests.compatibility.old_members import old_member
from tests.compatibility.versions import VERSIONS, current_version, unpack
from tests.tiers import oldest_and_newest
from trio_gossip import start_member

pytestmark = [pytest.mark.sockets, pytest.mark.long]

LONG = "x" * 5000

SHOWN_AS_RANGE = {"0.1": "0.1 to 0.3", "0.2": "0.2 or 0.3", "0.3": "0.2 or 0.3"}
"""The versions that a peer cannot tell apart."""


@pytest.fixture(scope="module", params=oldest_and_newest(VERSIONS))
def code(request, tmp_path_factory):
    return unpack(request.param, tmp_path_factory.mktemp("old"))


@pytest.mark.parametrize("joiner", ["old", "new"])
def test_a_member_is_ready_once_it_has_the_keys_and_then_stores_them(code, joiner, tmp_path):
    options = {"meta": b"new", "store": tmp_path / "gossip.db", "leave_linger": 0}
    with old_member(code) as (old, wait_until), start_member("new", f"{HOST}:0", **options) as new:
        old.do("write", "unheard", LONG)
        wait_until(lambda: ("StateChange", f"unheard {LONG}") in old.events)
        if joiner == "old":
            old.do("join", str(new.local.address))
        else:
            new.join([f"{HOST}:{old.port}"])
        new.within(PATIENCE).wait_member("old")
        new.within(PATIENCE).wait_ready()
        assert new.shared.get_text("unheard") == LONG
        assert "state_wait_timeout" not in new.statistics().engine.counters
    with old_member(code) as (old, wait_until), start_member("new", f"{HOST}:0", **options) as new:
        old.do("join", str(new.local.address))
        wait_until(lambda: ("StateChange", f"unheard {LONG}") in old.events)


def test_a_member_is_ready_beside_a_build_without_state_and_leaves_its_keys_there(code):
    with old_member(code) as (old, wait_until):
        seeds = [f"{HOST}:{old.port}"]
        with start_member("new", f"{HOST}:0", meta=b"new", join=seeds) as new:
            new.within(PATIENCE).wait_ready()
            assert "state_wait_timeout" not in new.statistics().engine.counters
            new.shared.delete("never written")
            new.shared.set_text("key", LONG)
        wait_until(lambda: ("StateChange", f"key {LONG}") in old.events)


@pytest.mark.parametrize("version", oldest_and_newest(VERSIONS))
def test_members_shows_the_version_of_an_older_member(version, tmp_path_factory, socket_folder):
    control = socket_folder / "new.sock"
    command = [sys.executable, "-m", "trio_gossip", "members", "--json", "--control", control]
    with old_member(unpack(version, tmp_path_factory.mktemp("old"))) as (old, _):
        seeds = [f"{HOST}:{old.port}"]
        with start_member("new", f"{HOST}:0", meta=b"new", join=seeds, control=control) as new:
            new.within(PATIENCE).wait_ready()
            done = subprocess.run(command, capture_output=True, check=True, timeout=PATIENCE)
    shown = {each["name"]: each["version"] for each in json.loads(done.stdout)["members"]}
    assert shown["old"] == SHOWN_AS_RANGE.get(version, version)
    assert shown["new"] == current_version()
