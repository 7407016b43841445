"""``keys remove`` refuses a mistyped ID, and warns of other keys that still admit."""

import json
import sys
from types import SimpleNamespace

import pytest

from tests.cli.processes import command
from trio_gossip import Address, Member, MemberState, open_member
from trio_gossip._bootstrap.options import values
from trio_gossip._control.key_warnings import (
    UNKNOWN_KEY_WARNING,
    other_keys_warning,
    split_leak_warning,
)
from trio_gossip._runtime.features import Features
from trio_gossip_transports import Key, Keyring

pytestmark = pytest.mark.sockets

NEW = Key(b"n" * 32)
OLD = Key(b"o" * 32)
NEXT = Key(b"x" * 32)


def member(path, *keys):
    return open_member("a", "127.0.0.1:0", keyring=Keyring(keys), control=path, leave_linger=0.0)


@pytest.mark.long
@pytest.mark.parametrize("options", [[], ["--leaked"], ["--grace"], ["--leaked", "--json"]])
async def test_a_mistyped_id_fails_each_time_and_the_right_one_never(socket_folder, options):
    path = str(socket_folder / "socket")
    remove = ["keys", "remove", "--control", path, *options]
    async with member(path, NEW, OLD):
        for _ in range(2):
            wrong = await command(*remove, "0123abcd")
            assert wrong.exit_code == 1
            assert "no member has or remembers a key with the ID 0123abcd" in wrong.stderr
            assert (await command(*remove, OLD.fingerprint)).exit_code == 0


@pytest.mark.long
async def test_a_removal_can_be_repeated_after_a_restart(socket_folder):
    path = str(socket_folder / "socket")
    file = socket_folder / "keys"
    Keyring([NEW, OLD]).save(file)
    for _ in range(2):
        async with open_member("a", "127.0.0.1:0", keyring=file, control=path, leave_linger=0.0):
            done = await command("keys", "remove", OLD.fingerprint, "--control", path)
        assert (done.exit_code, done.stderr) == (0, "")


@pytest.mark.long
@pytest.mark.parametrize("is_removed", [False, True])
async def test_an_id_that_only_a_peer_knows_is_accepted(socket_folder, is_removed):
    path = str(socket_folder / "socket")
    keyring = Keyring([NEW, OLD])
    async with (
        member(path, NEW) as a,
        open_member("b", "127.0.0.1:0", keyring=keyring, join=[a.local.address], leave_linger=0.0),
    ):
        await a.wait_member("b")
        if is_removed:
            keyring.remove(OLD)
        done = await command("keys", "remove", "--leaked", OLD.fingerprint, "--control", path)
    assert (done.exit_code, done.stderr) == (0, "")
    assert keyring.list() == (NEW,)


@pytest.mark.long
async def test_a_key_from_a_variable_is_removed_with_success_and_a_reminder(socket_folder):
    def from_variable(name, **options):
        keyring = values.keys(f"{OLD.text} {NEW.text}")
        return open_member(name, "127.0.0.1:0", keyring=keyring, leave_linger=0.0, **options)

    async def keys(*arguments):
        done = await command("keys", *arguments, "--json", "--control", path)
        return done.exit_code, json.loads(done.stdout)["members"]

    path = str(socket_folder / "socket")
    async with from_variable("a", control=path) as a, from_variable("b", join=[a.local.address]):
        await a.wait_member("b")
        code, members = await keys("remove", "--leaked", OLD.fingerprint)  # still the primary
        assert code == 1
        assert not any("warning" in each for each in members)

        for step in (["use", NEW.fingerprint], ["remove", "--leaked", OLD.fingerprint], ["list"]):
            code, members = await keys(*step)
            assert code == 0
            assert all("TRIO_GOSSIP_KEY; make the same" in each["warning"] for each in members)
        assert [each["keys"] for each in members] == [[NEW.fingerprint]] * 2


def test_the_members_own_warning_stays_in_its_row():
    warning = other_keys_warning(["0123abcd"])
    assert split_leak_warning(f"not saved; {warning}") == ("not saved", warning)
    assert split_leak_warning("not saved") == ("not saved", "")


@pytest.mark.long
async def test_a_removal_goes_ahead_if_no_listing_can_start(socket_folder, monkeypatch):
    path = str(socket_folder / "socket")
    monkeypatch.setattr("trio_gossip.services._keys.service.LISTINGS_MAX", 0)
    async with member(path, NEW):
        done = await command("keys", "remove", "--leaked", OLD.fingerprint, "--control", path)
    assert (done.exit_code, done.stderr) == (0, f"warning: {UNKNOWN_KEY_WARNING}\n")


@pytest.mark.long
async def test_an_unknown_id_only_warns_while_a_failed_member_may_have_the_key(
    socket_folder, monkeypatch
):
    path = str(socket_folder / "socket")
    failed = Member("b", Address("10.0.0.2", 7946), MemberState.FAILED, 1)
    monkeypatch.setattr(Features, "unaccounted_members", lambda _: [failed])
    async with member(path, NEW):
        done = await command("keys", "remove", "--leaked", "0123abcd", "--control", path)
    assert done.exit_code == 0
    assert done.stderr == f"warning: {UNKNOWN_KEY_WARNING}\n"
    assert UNKNOWN_KEY_WARNING not in done.stdout


@pytest.mark.long
async def test_json_on_a_terminal_holds_the_warning(socket_folder, monkeypatch):
    path = str(socket_folder / "socket")
    terminal = SimpleNamespace(isatty=lambda: True)
    on_terminal = SimpleNamespace(platform=sys.platform, stdout=terminal, stderr=terminal)
    monkeypatch.setattr("trio_gossip.cli.control.output.sys", on_terminal)
    async with member(path, NEW, OLD, NEXT) as a:
        await a.keys.remove(OLD.fingerprint, leaked=False)
        remove = ["keys", "remove", "--leaked", "--json", "--control", path]
        done = await command(*remove, NEXT.fingerprint)
    [row] = json.loads(done.stdout)["members"]
    assert row["warning"].endswith(other_keys_warning([OLD.fingerprint]))
    assert done.stderr == ""


async def test_a_key_whose_grace_period_has_ended_is_remembered(socket_folder):
    path = str(socket_folder / "socket")
    now = 0.0
    keyring = Keyring([NEW, OLD, NEXT], grace=60, clock=lambda: now)
    async with open_member(
        "a", "127.0.0.1:0", keyring=keyring, control=path, leave_linger=0.0
    ) as a:
        await a.keys.remove(OLD.fingerprint, leaked=False)
        now = 61.0
        done = await command("keys", "remove", "--leaked", OLD.fingerprint, "--control", path)
    assert (done.exit_code, done.stderr) == (0, "")
