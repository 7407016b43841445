"""Versions 0.6 to 0.8 keep working beside expiring maps, and 0.6 opens their store."""

import os
import subprocess
import sys
from contextlib import contextmanager

import pytest
import trio

from tests.compatibility.mixed import HOST, PATIENCE
from tests.compatibility.old_members import old_member
from tests.compatibility.versions import importing_from, unpack
from trio_gossip import LocalProtocolError, open_member, start_member

pytestmark = [pytest.mark.sockets, pytest.mark.long]

ROLLED_BACK = """
from trio_gossip import start_member

with start_member("a", "127.0.0.1:0", store="gossip.db", leave_linger=0) as member:
    member.wait_ready()
    print(hasattr(member, "expiring"), member.trouble(), [it.key for it in member.shared.items()])
    member.shared.set_text("flag", "old")
"""

ROLLED_BACK_TO_0_7 = """
from trio_gossip import start_member

with start_member("a", "127.0.0.1:0", store="gossip.db", leave_linger=0) as member:
    member.wait_ready()
    revoked = member.expiring("revoked", ttl=3600)
    print(member.trouble(), [it.key for it in revoked.items()])
    revoked.delete("deleted")
"""

LARGE = b"x" * 1024 * 1024

HOLDER = """
import sys

from trio_gossip import start_member
from trio_gossip._util.version import VERSION

name, address, *seeds = sys.argv[1:]
with start_member(name, address, join=seeds, leave_linger=0) as member:
    patient = member.within(30)
    patient.wait_ready()
    revoked = patient.expiring("revoked", ttl=3600)
    print(VERSION, member.local.address, flush=True)
    for line in sys.stdin:
        command, key = line.split()
        if command in ("set", "flush"):
            revoked.set_text(key, "1")
        if command == "flush":
            revoked.flush()
        print(revoked.get_text(key), flush=True)
"""


@pytest.fixture(scope="module")
def code(tmp_path_factory):
    return unpack("0.6", tmp_path_factory.mktemp("old"))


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
    env = os.environ | importing_from(code)
    command = [sys.executable, "-c", ROLLED_BACK]
    done = subprocess.run(
        command, cwd=tmp_path, env=env, capture_output=True, text=True, timeout=PATIENCE
    )
    assert (done.returncode, done.stdout, done.stderr) == (0, "False None ['flag']\n", "")
    with start("a", store=tmp_path / "gossip.db") as member:
        member.within(PATIENCE).wait_ready()
        assert member.shared.get_text("flag") == "old"
        assert [each.key for each in revoked(member).items()] == ["kept"]


def holder_of_0_7(code, name, *seeds):
    return holder("0.7", code, name, *seeds)


@contextmanager
def holder(release, code, name, *seeds):
    """Run a member until the block ends, when it leaves. Yield its address and a way to ask it."""
    env = os.environ | importing_from(code)
    command = [sys.executable, "-c", HOLDER, name, f"{HOST}:0", *seeds]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, env=env, text=True, **pipes) as process:

        def ask(line):
            print(line, file=process.stdin, flush=True)
            return process.stdout.readline().strip()

        try:
            version, address = process.stdout.readline().split()
            assert version.startswith(release)
            yield address, ask
            process.stdin.close()
            assert process.wait(PATIENCE) == 0
        finally:
            process.kill()


def test_keys_pass_in_both_directions_beside_version_0_7(tmp_path, caplog):
    code = unpack("0.7", tmp_path)
    with holder_of_0_7(code, "old") as (address, ask_old):
        ask_old("flush first")
        with start("new", join=[address]) as new:
            new.within(PATIENCE).wait_ready()
            assert revoked(new).get_text("first") == "1"
            ask_old("flush from-old")
            assert revoked(new).get_text("from-old") == "1"
            revoked(new).set_text("from-new", "1")
            assert revoked(new).flush() == ()
            assert ask_old("get from-new") == "1"

            with holder_of_0_7(code, "newcomer", str(new.local.address)) as (_, ask_newcomer):
                assert ask_newcomer("get from-new") == "1"
                revoked(new).set_text("for-both", "1")
                assert revoked(new).flush(timeout=PATIENCE / 2) == ()
                assert ask_newcomer("get for-both") == ask_old("get for-both") == "1"
                ask_newcomer("set last-of-old")
            new.within(PATIENCE).wait_member("newcomer", state="left")
            assert revoked(new).get_text("last-of-old") == "1"
            assert revoked(new).flush() == ()
            assert new.trouble() is None
            revoked(new).set_text("last-of-new", "1")
        assert ask_old("get last-of-new") == "1"
        assert ask_old("flush alone") == "1"
    assert "expiring" not in caplog.text


def test_version_0_7_misses_only_the_large_values_and_stops_further_ones(tmp_path, caplog):
    code = unpack("0.7", tmp_path)
    with start("new") as new:
        revoked(new).set("large", LARGE)
        revoked(new).set_text("small", "1")
        with holder_of_0_7(code, "old", str(new.local.address)) as (_, ask_old):
            assert (ask_old("get large"), ask_old("get small")) == ("None", "1")
            with pytest.raises(LocalProtocolError, match="'old'"):
                revoked(new).set("another", LARGE)
            assert revoked(new).flush() == ()
            assert "as missing, or with an older value: 'old'" in caplog.text
        new.within(PATIENCE).wait_member("old", state="left")
        revoked(new).set("another", LARGE)


def test_a_large_value_in_a_store_outlasts_a_rollback_unless_its_key_is_written(tmp_path):
    code = unpack("0.7", tmp_path)
    with start("a", store=tmp_path / "gossip.db") as member:
        for key in ("kept", "deleted"):
            revoked(member).set(key, LARGE)
        revoked(member).set_text("small", "1")
    env = os.environ | importing_from(code)
    command = [sys.executable, "-c", ROLLED_BACK_TO_0_7]
    done = subprocess.run(
        command, cwd=tmp_path, env=env, capture_output=True, text=True, timeout=PATIENCE
    )
    assert (done.returncode, done.stdout, done.stderr) == (0, "None ['small']\n", "")
    with start("a", store=tmp_path / "gossip.db") as member:
        member.within(PATIENCE).wait_ready()
        assert [each.key for each in revoked(member).items()] == ["kept", "small"]
        assert revoked(member).get("kept") == LARGE


def test_version_0_8_gets_the_newest_values_of_a_backlog(tmp_path):
    async def rewrite(address, ask_old):
        async with open_member("new", f"{HOST}:0", join=[address], leave_linger=0) as new:
            await new.wait_ready()
            keys = new.expiring("revoked", ttl=3600)
            assert await keys.flush() == ()
            for number in range(40):  # without a checkpoint, so that no link keeps up
                keys.set(f"large-{number % 2}", LARGE)
                keys.set_text("counter", str(number))
            keys.delete("first")
            assert await keys.flush(PATIENCE) == ()
            assert (ask_old("get counter"), ask_old("get first")) == ("39", "None")
            assert new.statistics().engine.counters["expiring_write_superseded"] > 0

    with holder("0.8", unpack("0.8", tmp_path), "old") as (address, ask_old):
        ask_old("flush first")
        trio.run(rewrite, address, ask_old)
