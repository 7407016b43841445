"""Version 0.6 keeps working beside expiring maps, and opens their store after a rollback."""

import os
import subprocess
import sys

import pytest

from tests.project.mixed import HOST, PATIENCE, unpack
from tests.project.test_state_of_old_builds import old_member
from trio_gossip import start_member

pytestmark = [pytest.mark.sockets, pytest.mark.long]

ROLLED_BACK = """
from trio_gossip import start_member

with start_member("a", "127.0.0.1:0", store="gossip.db", leave_linger=0) as member:
    member.wait_ready()
    print(hasattr(member, "expiring"), member.trouble(), [it.key for it in member.shared.items()])
    member.shared.set_text("flag", "old")
"""


@pytest.fixture(scope="module")
def code(tmp_path_factory):
    return unpack("6fd2cc7", tmp_path_factory.mktemp("old"))


def start(name, **options):
    return start_member(name, f"{HOST}:0", meta=name.encode(), leave_linger=0, **options)


def revoked(member):
    return member.within(PATIENCE).expiring("revoked", ttl=3600)


def test_keys_pass_between_members_that_join_through_an_older_one(code, caplog):
    with old_member(code) as (old, wait_until):
        seeds = [f"{HOST}:{old.port}"]
        with start("a", join=seeds) as a:
            a.within(PATIENCE).wait_ready()
            assert "expiring" not in caplog.text
            revoked(a).set_text("early", "1")
            revoked(a).flush()
            wait_until(lambda: "a" in old.counted)
            with start("b", join=seeds) as b:
                b.within(PATIENCE).wait_ready()
                assert revoked(b).get_text("early") == "1"
                revoked(b).set_text("late", "2")
                revoked(b).flush()
                assert revoked(a).get_text("late") == "2"
                b.shared.set_text("flag", "on")
                old.do("hold", "b/flag=on")
                wait_until(lambda: ("Holds", "b/flag=on") in old.events)
        assert not any(event == "MemberFailed" for event, _ in old.events)
    assert any("expiring" in each and "upgrade" in each for each in caplog.messages)


def test_the_keys_in_a_store_outlast_a_rollback(code, tmp_path):
    with start("a", store=tmp_path / "gossip.db") as member:
        member.shared.set_text("flag", "new")
        for key in ("kept", "deleted"):
            revoked(member).set_text(key, "1")
        revoked(member).delete("deleted")
    env = os.environ | {"PYTHONPATH": f"{code}{os.pathsep}{code / 'transports'}"}
    command = [sys.executable, "-c", ROLLED_BACK]
    done = subprocess.run(
        command, cwd=tmp_path, env=env, capture_output=True, text=True, timeout=PATIENCE
    )
    assert (done.returncode, done.stdout, done.stderr) == (0, "False None ['flag']\n", "")
    with start("a", store=tmp_path / "gossip.db") as member:
        member.within(PATIENCE).wait_ready()
        assert member.shared.get_text("flag") == "old"
        assert [each.key for each in revoked(member).items()] == ["kept"]
