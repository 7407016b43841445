"""What a key file keeps when it is rewritten, and what its faults tell the operator."""

import errno
import os

import pytest

from tests.transports.encrypted_helpers import K1, K2
from trio_gossip_transports import Key, Keyring
from trio_gossip_transports._keyring.file import read_key_file, read_keys, write_keys

FIRST, SECOND = Key(K1), Key(K2)


@pytest.fixture
def path(tmp_path):
    path = tmp_path / "keys"
    path.touch(0o600)
    return path


def rewritten(path, text, *keys):
    """Rewrite a file that has ``text`` with these keys; return its lines after the heading."""
    path.write_text(text)
    write_keys(path, keys, comments=read_key_file(path).comments)
    return path.read_text().splitlines()[1:]


def test_each_comment_is_written_once_and_stays_in_its_place(path):
    lines = ["# old", FIRST.text, "# new", SECOND.text, "# the end"]
    assert rewritten(path, "\n".join(lines), FIRST, SECOND) == lines


def test_the_heading_is_not_repeated_with_each_rewrite(path):
    write_keys(path, [FIRST])
    assert rewritten(path, path.read_text(), FIRST) == [FIRST.text]


def test_the_comment_above_a_removed_key_is_kept(path):
    text = f"# production\n{FIRST.text}\n{SECOND.text}\n"
    assert rewritten(path, text, SECOND) == ["# production", SECOND.text]


def test_a_file_without_comments_is_read_with_none(path):
    write_keys(path, [FIRST, SECOND])
    assert read_key_file(path).comments == {}


def test_a_comment_above_a_line_without_a_key_goes_to_the_next_key(path):
    text = f"{FIRST.text}\n# new\nformer 01020304\n{SECOND.text}\n"
    assert rewritten(path, text, FIRST, SECOND) == [FIRST.text, "# new", SECOND.text]


def test_the_mode_is_not_checked_on_a_system_without_user_ids(path, monkeypatch):
    path.write_text(FIRST.text)
    path.chmod(0o666)
    monkeypatch.delattr(os, "geteuid", raising=False)
    assert read_keys(path) == [FIRST]


@pytest.mark.parametrize(("number", "is_advised"), [(errno.EBUSY, True), (errno.ENOSPC, False)])
def test_only_a_key_file_that_is_a_mount_point_gets_the_advice_to_mount_its_folder(
    path, monkeypatch, number, is_advised
):
    def fail(*_):
        raise OSError(number, os.strerror(number))

    ring = Keyring([FIRST], path=path)
    monkeypatch.setattr(Keyring, "save", fail)
    ring.install(SECOND)
    assert os.strerror(number) in ring.unsaved
    assert ("mount its folder" in ring.unsaved) is is_advised
