"""Tests of key files: permissions, valid content and atomic writes."""

import contextlib
import errno
import logging
import os
import re
import stat
import time
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.transports.encrypted_helpers import K1, K2, K3, rotated
from trio_gossip_transports import Key, Keyring, KeyringError
from trio_gossip_transports._keyring import file as module
from trio_gossip_transports._keyring.file import FILE_BYTES_MAX, read_keys, write_keys
from trio_gossip_transports._keyring.keyring import GRACE_SECONDS

ONE, TWO = (Key(each).text for each in (K1, K2))


@pytest.fixture
def path(tmp_path):
    return tmp_path / "keys"


def put(path, content, mode=0o600):
    path.write_bytes(content if isinstance(content, bytes) else content.encode())
    path.chmod(mode)
    return path


def test_a_keyring_round_trips_through_a_file_with_mode_0600(path):
    put(path, "old", 0o666)
    Keyring([K1, K2]).save(path)
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert Keyring.load(path).list() == (Key(K1), Key(K2))
    assert [entry.name for entry in path.parent.iterdir()] == ["keys"]


# -- content ---------------------------------------------------------------------------


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "latin-1", "cp1252"])
@pytest.mark.parametrize("ending", ["\n", "\r\n", "\r"], ids=["unix", "windows", "old-mac"])
def test_key_files_are_read_in_common_encodings_and_line_endings(path, encoding, ending):
    lines = ["# Schlüssel für Zürich", "", f"  {ONE} ", "   # more", TWO, ""]
    put(path, ending.join(lines).encode(encoding))
    assert read_keys(path) == [Key(K1), Key(K2)]


@pytest.mark.parametrize(
    ("content", "pattern"),
    [
        (b"", "no key found"),
        (b"# only words\n", "no key found"),
        (f"{ONE}\r\n".encode("utf-16"), "line 1: not UTF-8; save .* Windows PowerShell"),
        (f"# keys\r\n{ONE}\r\n".encode("utf-16"), "line 1: not UTF-8"),
        (b"secret-but-no-base64!\n", "line 1: a key must be base64"),
        (b"# x\n" + b"QUJD\n", "line 2: a key must have 16, 24 or 32 bytes, not 3"),
        (b"#" * (FILE_BYTES_MAX + 1), "longer than"),
        ("".join(f"{Key(bytes([n]) * 16).text}\n" for n in range(9)), "at most 8"),
        (f"retired 1e300 {ONE}\n", "no key found"),
        *(
            (f"{TWO}\n{line}\n", "line 2: expected 'retired'")
            for line in ("retired", "retired 1", f"retired x {ONE}", f"retired nan {ONE}")
        ),
        (f"{TWO}\nretired 1 {ONE} {ONE}\n", "line 2: expected 'retired'"),
        (f"{TWO}\nretired 1 x\n", "line 2: a key must be"),
        *(
            (f"{TWO}\n{line}\n", "line 2: expected 'former' and a key ID")
            for line in ("former", "former 1", "former 0011223x", "former 00112233 1")
        ),
    ],
    ids=lambda value: value if isinstance(value, str) and len(value) < 60 else "",
)
def test_an_invalid_file_gives_a_one_line_error_that_omits_its_content(path, content, pattern):
    with pytest.raises(KeyringError, match=pattern) as caught:
        Keyring.load(put(path, content))
    message = str(caught.value)
    assert message.startswith(str(path))
    assert not any(each in message for each in ("secret-but", ONE, "\n"))


@pytest.mark.long
@given(st.binary(max_size=300) | st.text(max_size=100).map(str.encode))
def test_arbitrary_content_yields_valid_keys_or_raises_value_error(tmp_path_factory, content):
    path = put(tmp_path_factory.getbasetemp() / "any", content)
    with contextlib.suppress(ValueError):
        assert all(len(key.secret) in (16, 24, 32) for key in read_keys(path))


def test_the_key_id_line_documented_in_the_manual_is_accepted(path):
    page = (Path(__file__).parents[3] / "docs" / "operate/encryption.md").read_text()
    [keyword] = re.findall(r"`(\w+) ID` is the id of a", page)
    assert Keyring.load(put(path, f"{ONE}\n{keyword} 00112233\n")).list() == (Key(K1),)


# -- permissions -----------------------------------------------------------------------


@pytest.mark.parametrize("mode", [0o650, 0o604, 0o620, 0o602, 0o610, 0o644, 0o666])
def test_a_file_accessible_to_other_users_is_rejected_even_via_a_symlink(path, mode):
    link = path.with_name("link")
    link.symlink_to(path)
    Keyring([K1]).save(path)
    assert read_keys(link) == [Key(K1)]
    path.chmod(mode)
    with pytest.raises(ValueError, match="other users can access the file"):
        read_keys(link)


def test_a_file_of_another_user_is_refused(path, monkeypatch):
    Keyring([K1]).save(path)
    real = os.fstat

    def fstat_with_other_owner(descriptor):
        fields = list(real(descriptor))
        fields[4] = os.geteuid() + 1
        return os.stat_result(fields)

    monkeypatch.setattr(module.os, "fstat", fstat_with_other_owner)
    with pytest.raises(ValueError, match="another user"):
        read_keys(path)


def test_a_fifo_a_directory_or_a_missing_file_is_rejected_without_blocking(path):
    os.mkfifo(path, 0o600)
    with pytest.raises(ValueError, match="not a regular file"):
        read_keys(path)
    with pytest.raises((ValueError, OSError)):
        read_keys(path.parent)
    with pytest.raises(FileNotFoundError):
        read_keys(path.with_name("none"))


def test_a_missing_file_mentions_keygen_and_keeps_its_errno_and_name(path):
    with pytest.raises(FileNotFoundError, match="trio-gossip keygen --out FILE") as caught:
        Keyring.load(path)
    assert (caught.value.errno, caught.value.filename) == (errno.ENOENT, str(path))


def test_a_key_in_place_of_a_path_is_not_answered_with_keygen():
    with pytest.raises(FileNotFoundError, match="a key was given") as caught:
        Keyring.load(ONE)
    assert "keygen" not in str(caught.value)


# -- writing ----------------------------------------------------------------------------


def test_writing_replaces_a_symlink_and_not_its_target(path):
    put(path, "precious")
    link = path.with_name("link")
    link.symlink_to(path)
    write_keys(link, [Key(K1)])
    assert not link.is_symlink()
    assert path.read_text() == "precious"


def test_a_failed_write_keeps_the_old_file_and_leaves_no_temporary_file(path, monkeypatch):
    Keyring([K1]).save(path)

    def full(descriptor):
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(module.os, "fsync", full)
    with pytest.raises(OSError, match="No space"):
        Keyring([K2]).save(path)
    monkeypatch.undo()
    assert read_keys(path) == [Key(K1)]
    assert [entry.name for entry in path.parent.iterdir()] == ["keys"]


def test_only_an_autosave_keyring_writes_its_file_and_only_on_changes(path):
    Keyring([K1]).save(path)
    Keyring.load(path).install(K3)
    assert read_keys(path) == [Key(K1)]
    ring = Keyring.load(path, autosave=True)
    for change, keys in (
        (lambda: ring.install(K2), [K1, K2]),
        (lambda: ring.use(K2), [K2, K1]),
        (lambda: ring.remove(K1), [K2]),
        (lambda: ring.replace([Key(K3), Key(K2)]), [K3, K2]),
    ):
        change()
        assert read_keys(path) == [Key(each) for each in keys]
    assert ring.save_failures == 0
    path.unlink()
    ring.install(K2)
    ring.use(K3)
    ring.replace([Key(K3), Key(K2)])
    ring.forget(Key(K2).id)
    assert not path.exists(), "an operation that changes no key must not write the file"


def test_a_failed_autosave_keeps_the_change_and_is_logged(tmp_path, caplog):
    path = tmp_path / "gone" / "keys"
    ring = Keyring([K1], path=path)
    with caplog.at_level(logging.WARNING):
        ring.install(K2)
        ring.use(K2)
    assert ring.list() == (Key(K2), Key(K1))
    assert ring.save_failures == 2
    text = f"the keys were changed, but not saved to {path}: No such file or directory"
    assert caplog.messages == [f"{text}; the save will be retried"]


# -- removed keys -----------------------------------------------------------------------


def test_a_retired_key_survives_a_restart_during_its_grace_period(path):
    """Removed keys must survive a restart during their grace period.

    Otherwise, if all members restart, a member that missed the rotation is locked out permanently.
    """
    rotated(Keyring([K1], path=path))
    again = Keyring.load(path, autosave=True)
    assert again.list() == (Key(K2),)
    assert again.find_retired(Key(K1).id) == Key(K1)
    [retired] = again.snapshot.retired
    assert 0.0 < retired.until - time.monotonic() <= again.grace
    again.forget(Key(K1).id)
    assert ONE not in path.read_text()
    assert Keyring.load(path).snapshot.retired == ()


def test_a_loaded_grace_period_is_capped_by_its_expiry_and_the_grace_setting(path):
    def load(until, key=ONE, **options):
        put(path, f"{TWO}\nretired {until} {key}\n")
        retired = Keyring.load(path, **options).snapshot.retired
        return retired[0].until - time.monotonic() if retired else 0.0

    assert load(time.time() - 1.0) == 0.0
    assert 90.0 < load(time.time() + 100.0) <= 100.0
    assert 40.0 < load(1e300, grace=50.0) <= 50.0
    assert load(1e300, grace=0.0) == 0.0
    assert load(1e300, key=TWO) == 0.0, "an installed key must not be loaded as retired"


def test_an_expired_retired_key_stays_in_the_file_until_the_next_change(path):
    now = [0.0]
    ring = rotated(Keyring([K1], path=path, clock=lambda: now[0]))
    now[0] = GRACE_SECONDS + 1
    assert ring.find_retired(Key(K1).id) is None
    assert ONE in path.read_text()
    ring.install(K3)
    assert ONE not in path.read_text()
