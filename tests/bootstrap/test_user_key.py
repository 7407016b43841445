"""The key that a user's members share on one host."""

import errno
import os
import stat
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio

from trio_gossip._control import locations, user_key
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
    replacements = []
    nursery.start_soon(running.keep, replacements.append)
    path.unlink()
    path.parent.rmdir()
    await trio.sleep(2 * RESTORE_SECONDS)
    assert UserKey.load() == running
    assert replacements == []


async def test_the_holder_of_a_younger_key_switches_to_the_older_and_keeps_that(path, nursery):
    older = UserKey.load()
    path.unlink()
    replacements = []
    nursery.start_soon(UserKey.load().keep, replacements.append)
    older.restore()
    await trio.sleep(1.5 * RESTORE_SECONDS)
    path.unlink()
    await trio.sleep(2 * RESTORE_SECONDS)
    assert replacements == [older]
    assert UserKey.load() == older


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


@pytest.fixture
def full_folders(monkeypatch, path):
    """Provide the set of folders in which no file can be written, which holds the first one."""
    full = {path.parent}

    def unless_full(write):
        def refusing(target, *arguments):
            if target.parent in full:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            return write(target, *arguments)

        return refusing

    for name in ("create_private", "write_atomically"):
        monkeypatch.setattr(user_key, name, unless_full(getattr(user_key, name)))
    return full


def second_path():
    return locations.fixed_folders()[1] / "user.key"


def test_a_key_beside_a_full_folder_stays_the_key_when_there_is_room_again(full_folders, path):
    key = UserKey.load()
    full_folders.clear()
    assert UserKey.load() == key
    key.restore()
    assert path.read_text() == key.text  # the first folder, where a new process looks first


def test_a_vanished_key_is_put_back_beside_a_full_folder(full_folders):
    key = UserKey.load()
    second_path().unlink()
    key.restore()
    assert UserKey.load() == key


def test_a_user_whose_folders_are_all_full_is_told_so(full_folders):
    full_folders.update(locations.fixed_folders())
    with pytest.raises(BadInputError, match=r"(?i)no space left.*with free space"):
        UserKey.load()


def test_a_logout_during_the_creation_of_the_key_stops_no_start(path, monkeypatch):
    link = os.link

    def link_and_log_out(source, target):
        link(source, target)
        path.unlink(missing_ok=True)

    monkeypatch.setattr(os, "link", link_and_log_out)
    key = UserKey.load()
    assert UserKey.load() == key


@pytest.mark.parametrize("umask", [0o117, 0o777], ids=oct)
def test_a_strict_umask_leaves_the_key_usable_for_its_owner(path, umask):
    before = os.umask(umask)
    try:
        UserKey.load()
    finally:
        os.umask(before)
    assert stat.S_IMODE(path.parent.stat().st_mode) == 0o700
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


@pytest.mark.parametrize(("folder_mode", "mode"), [(0o755, 0o644), (0o750, 0o640), (0o701, 0o604)])
def test_a_key_that_others_can_read_is_refused(path, folder_mode, mode):
    UserKey.load()
    path.parent.chmod(folder_mode)
    path.chmod(mode)
    with pytest.raises(BadInputError, match=r"other users can read.*delete .*user\.key"):
        UserKey.load()


@pytest.mark.parametrize(("folder_mode", "mode"), [(0o755, 0o600), (0o700, 0o644)])
def test_a_key_that_its_folder_or_its_mode_protects_is_used(path, folder_mode, mode):
    key = UserKey.load()
    path.parent.chmod(folder_mode)
    path.chmod(mode)
    assert UserKey.load() == key


def test_a_key_with_a_readable_copy_is_refused_with_both_paths(full_folders, path):
    key = UserKey.load()
    full_folders.clear()
    key.restore()
    second_path().parent.chmod(0o755)
    second_path().chmod(0o644)
    with pytest.raises(BadInputError) as caught:
        UserKey.load()
    assert str(caught.value).endswith(f"delete {path} and {second_path()}")


def test_a_running_member_does_not_switch_to_a_key_that_others_can_read(path):
    older = UserKey.load()
    path.unlink()
    younger = UserKey.load()
    older.restore()
    path.parent.chmod(0o755)
    path.chmod(0o644)
    assert younger.restore() == younger
