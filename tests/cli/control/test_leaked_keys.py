"""The warning of ``keys remove`` about other keys that still admit."""

import json
import sys
from types import SimpleNamespace

import pytest

from tests.cli.processes import command
from trio_gossip import open_member
from trio_gossip._bootstrap.options import values
from trio_gossip._control.key_warnings import (
    UNKNOWN_KEY_WARNING,
    other_keys_warning,
    split_leak_warning,
)
from trio_gossip_transports import Key, Keyring

pytestmark = pytest.mark.sockets

NEW = Key(b"n" * 32)
OLD = Key(b"o" * 32)
NEXT = Key(b"x" * 32)


def member(path, *keys):
    return open_member("a", "127.0.0.1:0", keyring=Keyring(keys), control=path, leave_linger=0.0)


@pytest.mark.parametrize("options", [[], ["--json"]])
async def test_a_mistyped_id_differs_from_the_right_one_only_by_a_warning(socket_folder, options):
    path = str(socket_folder / "socket")
    remove = ["keys", "remove", "--leaked", "--control", path, *options]
    async with member(path, NEW, OLD) as a:
        await a.keys.remove(OLD.fingerprint, leaked=False)
        wrong = await command(*remove, "0123abcd")
        right = await command(*remove, OLD.fingerprint)
    assert wrong.stderr == f"warning: {other_keys_warning([OLD.fingerprint])}\n"
    assert right.stderr == ""
    assert wrong.stdout == right.stdout
    assert wrong.exit_code == right.exit_code == 0


@pytest.mark.long
async def test_installed_keys_are_named_only_after_an_unknown_id(socket_folder):
    path = str(socket_folder / "socket")
    remove = ["keys", "remove", "--leaked", "--control", path]
    async with member(path, NEW, OLD, NEXT):
        wrong = await command(*remove, "0123abcd")
        right = await command(*remove, OLD.fingerprint)
    assert OLD.fingerprint in wrong.stderr
    assert NEW.fingerprint not in wrong.stderr
    assert right.stderr == ""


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


async def test_an_unknown_id_gets_a_warning_from_a_member_with_one_key(socket_folder):
    path = str(socket_folder / "socket")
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
    async with member(path, NEW, OLD):
        done = await command("keys", "remove", "--leaked", "0123abcd", "--json", "--control", path)
    [row] = json.loads(done.stdout)["members"]
    assert row["warning"] == other_keys_warning([OLD.fingerprint])
    assert done.stderr == ""


async def test_a_key_whose_grace_period_has_ended_counts_as_unknown(socket_folder):
    path = str(socket_folder / "socket")
    now = 0.0
    keyring = Keyring([NEW, OLD, NEXT], grace=60, clock=lambda: now)
    async with open_member(
        "a", "127.0.0.1:0", keyring=keyring, control=path, leave_linger=0.0
    ) as a:
        await a.keys.remove(OLD.fingerprint, leaked=False)
        now = 61.0
        done = await command("keys", "remove", "--leaked", OLD.fingerprint, "--control", path)
    assert done.stderr == f"warning: {other_keys_warning([NEXT.fingerprint])}\n"
