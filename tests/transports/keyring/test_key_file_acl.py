"""A key file passes if its access control list admits only root and the process's user."""

import os
import struct

import pytest

from tests.transports.encrypted_helpers import K1
from trio_gossip_transports import Key, Keyring, KeyringError
from trio_gossip_transports._keyring import file as module

OWNER, USER, OWNING_GROUP, GROUP, MASK, OTHERS = 1, 2, 4, 8, 16, 32
READ, WRITE = 4, 2
NO_ID = 0xFFFFFFFF
US = os.geteuid()
STRANGER = US + 1


def acl(users, *, owning_group=0, groups=(), mask=READ | WRITE, others=0):
    """Return an ACL in the kernel's format. ``users`` and ``groups`` give the rights by id."""
    entries = [
        (OWNER, READ, NO_ID),
        *((USER, rights, user) for user, rights in sorted(users.items())),
        (OWNING_GROUP, owning_group, NO_ID),
        *((GROUP, rights, group) for group, rights in dict(groups).items()),
        (MASK, mask, NO_ID),
        (OTHERS, others, NO_ID),
    ]
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *entry) for entry in entries)


@pytest.fixture
def path(tmp_path, monkeypatch):
    # If the tests run as root, the rule for a group of root's would accept these files too.
    monkeypatch.setattr(module, "_is_for_our_group", lambda _status: False)
    Keyring([K1]).save(tmp_path / "keys")
    return tmp_path / "keys"


def set_acl(path, data):
    try:
        os.setxattr(path, "system.posix_acl_access", data)
    except OSError as error:
        pytest.skip(f"the file system takes no such ACL: {error}")


ACCEPTED = {
    "systemd's credential": acl({US: READ}, mask=READ),
    "we and root may write": acl({US: READ | WRITE, 0: READ | WRITE}),
    "the mask cancels a stranger's right": acl({US: READ, STRANGER: WRITE}, mask=READ),
}
REFUSED = {
    "a stranger may read": acl({US: READ, STRANGER: READ}),
    "a stranger may write": acl({US: READ, STRANGER: WRITE}),
    "the file's group may read": acl({US: READ}, owning_group=READ),
    "a group with our user's number may read": acl({US: READ}, groups={US: READ}),
    "all may write, whatever the mask": acl({US: READ}, mask=READ, others=WRITE),
}


@pytest.mark.parametrize("case", ACCEPTED)
def test_a_file_whose_acl_admits_only_us_and_root_is_accepted(path, case):
    set_acl(path, ACCEPTED[case])
    assert path.stat().st_mode & 0o040, "the mode must look as if the group could read"
    assert Keyring.load(path).list() == (Key(K1),)


@pytest.mark.parametrize("case", REFUSED)
def test_a_file_whose_acl_admits_anybody_else_is_refused(path, case):
    set_acl(path, REFUSED[case])
    with pytest.raises(KeyringError, match="other users can access"):
        Keyring.load(path)


@pytest.mark.parametrize(
    "data", [b"", b"\3" + acl({US: READ})[1:], acl({US: READ})[:-1]], ids=["empty", "newer", "cut"]
)
def test_an_acl_in_an_unknown_format_excuses_no_mode(path, monkeypatch, data):
    path.chmod(0o440)
    monkeypatch.setattr(os, "getxattr", lambda _descriptor, _name: data)
    with pytest.raises(KeyringError, match="other users can access"):
        Keyring.load(path)


def group_file(path, monkeypatch, data, *, user):
    """Make ``path`` look like root's file for our group, and this process run as ``user``."""
    set_acl(path, data)
    stat = os.fstat
    monkeypatch.setattr(os, "fstat", lambda fd: os.stat_result((*stat(fd)[:4], 0, *stat(fd)[5:])))
    monkeypatch.setattr(os, "geteuid", lambda: user)
    monkeypatch.setattr(module, "_is_for_our_group", lambda _status: True)


@pytest.mark.parametrize("reader", [{"users": {8: READ}}, {"users": {}, "groups": {8: READ}}])
def test_a_file_for_our_group_is_refused_if_its_acl_admits_another_reader(
    path, monkeypatch, reader
):
    group_file(path, monkeypatch, acl(**reader, owning_group=READ, mask=READ), user=7)
    with pytest.raises(KeyringError, match=r"with an ACL.*setfacl"):
        Keyring.load(path)


@pytest.mark.parametrize("user", [7, 0], ids=["the service", "root"])
def test_a_services_file_for_its_group_and_user_is_accepted(path, monkeypatch, user):
    group_file(path, monkeypatch, acl({7: READ}, owning_group=READ, mask=READ), user=user)
    assert Keyring.load(path).list() == (Key(K1),)
