"""The key that a user's members share on one host."""

import os
import stat
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio

from trio_gossip._control import locations
from trio_gossip._control.user_key import RESTORE_SECONDS, UserKey
from trio_gossip._util.text import BadInputError

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="needs users and modes")


@pytest.fixture(autouse=True)
def path(monkeypatch, tmp_path):
    """Provide the place of the key, in the first of two empty folders that all users share."""
    shared = [tmp_path / "shm", tmp_path / "tmp"]
    for folder in shared:
        folder.mkdir()
    monkeypatch.setattr(locations, "SHARED", tuple(map(str, shared)))
    monkeypatch.setattr(locations, "SESSIONS", str(tmp_path / "missing"))
    return locations.fixed_folders()[0] / "user.key"


def test_processes_that_start_together_get_one_private_key(path):
    with ThreadPoolExecutor(8) as pool:
        keys = list(pool.map(lambda _: UserKey.load(), range(8)))
    assert len({key.traffic_key for key in keys}) == 1
    assert list(path.parent.iterdir()) == [path]
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert stat.S_IMODE(path.parent.stat().st_mode) == 0o700


def test_neither_the_token_nor_the_repr_reveals_the_key():
    key = UserKey.load()
    _, secret = key.text.split()
    assert key.page_token not in key.traffic_key.hex() + secret
    assert secret not in repr(key)


def test_a_folder_that_others_can_write_is_passed_over(path):
    path.parent.mkdir()
    path.parent.chmod(0o777)
    planted = f"{0:020} {'0' * 64}\n"
    path.write_text(planted)
    assert UserKey.load().text != planted


def test_a_user_without_a_private_folder_is_told_the_cure():
    for folder in locations.fixed_folders()[:2]:
        folder.touch()
    with pytest.raises(BadInputError, match="a directory that only this user can access"):
        UserKey.load()


@pytest.mark.parametrize("content", [b"", b"\xff\xfe", b"1 2\n"])
def test_a_damaged_file_gives_no_key_until_a_running_member_restores_it(path, content):
    running = UserKey.load()
    path.write_bytes(content)
    with pytest.raises(BadInputError, match=r"damaged; delete .*user\.key"):
        UserKey.load()
    running.restore()
    assert UserKey.load() == running


async def test_a_running_member_puts_a_vanished_key_back(path, nursery):
    running = UserKey.load()
    nursery.start_soon(running.keep)
    path.unlink()
    path.parent.rmdir()
    await trio.sleep(2 * RESTORE_SECONDS)
    assert UserKey.load() == running


def test_the_older_of_two_keys_prevails(path):
    older = UserKey.load()
    path.unlink()
    younger = UserKey.load()
    assert younger != older
    older.restore()
    younger.restore()
    assert UserKey.load() == older


def test_a_process_that_has_changed_its_user_hands_on_no_key(path, monkeypatch, tmp_path):
    key = UserKey.load()
    path.unlink()
    user = os.geteuid()
    monkeypatch.setattr(os, "geteuid", lambda: user + 1)
    key.restore()
    assert list(tmp_path.rglob("user.key")) == []
