"""A key file that root rewrites keeps its readers, and gains none."""

import errno
import os
import stat
import struct

import pytest

from tests.transports.encrypted_helpers import K1, K2
from trio_gossip_transports import Key, Keyring
from trio_gossip_transports._keyring.file import read_keys

pytestmark = pytest.mark.skipif(
    not hasattr(os, "geteuid") or os.geteuid() != 0, reason="needs root"
)

GROUP = 4242


@pytest.fixture
def path(tmp_path):
    path = tmp_path / "keys"
    Keyring([K1]).save(path)
    try:
        os.chown(path, 0, GROUP)
    except OSError:
        pytest.skip("needs CAP_CHOWN")
    path.chmod(0o640)
    return path


def access(path):
    status = path.lstat()
    return status.st_gid, stat.S_IMODE(status.st_mode)


def rotate(path):
    keyring = Keyring.load(path, autosave=True)
    keyring.install(K2)
    assert keyring.unsaved == ""
    assert read_keys(path) == [Key(K1), Key(K2)]


def set_acl(path, kind):
    """Let the user 4243 read a file, or the new files of a directory."""
    entries = [(0x01, 6, -1), (0x02, 4, 4243), (0x04, 0, -1), (0x10, 4, -1), (0x20, 0, -1)]
    data = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)
    try:
        os.setxattr(path, f"system.posix_acl_{kind}", data)
    except (OSError, AttributeError):
        pytest.skip("needs ACLs")


@pytest.mark.parametrize("mode", [0o640, 0o440, 0o600], ids=oct)
def test_a_rotation_keeps_the_group_and_the_mode(path, mode):
    path.chmod(mode)
    rotate(path)
    assert access(path) == (GROUP, mode)


def test_a_rotation_through_a_link_keeps_those_of_the_target(path):
    link = path.with_name("link")
    link.symlink_to(path)
    rotate(link)
    assert access(path) == (GROUP, 0o640)


def test_a_file_that_replaces_a_link_is_private(path):
    link = path.with_name("link")
    link.symlink_to(path)
    Keyring([K2]).save(link)
    assert access(link) == (os.getegid(), 0o600)


def test_root_that_may_not_set_the_group_saves_a_private_file(path, monkeypatch):
    def refuse(*_):
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))

    monkeypatch.setattr(os, "fchown", refuse)
    rotate(path)
    assert access(path) == (os.getegid(), 0o600)


def test_the_mask_of_an_acl_is_not_taken_for_the_groups_permission(path):
    set_acl(path, "access")
    rotate(path)
    assert access(path) == (os.getegid(), 0o600)


def test_the_default_acl_of_the_directory_adds_no_reader(path):
    set_acl(path.parent, "default")
    rotate(path)
    assert access(path) == (GROUP, 0o640)
    assert "system.posix_acl_access" not in os.listxattr(path)
