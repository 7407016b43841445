"""The control socket's file: ownership, replacement of existing files, and removal."""

from __future__ import annotations

import errno
import os
import socket
import stat
from contextlib import closing
from pathlib import Path

import pytest

from trio_gossip._control import listening as module
from trio_gossip._control import sockets
from trio_gossip._control.listening import listen
from trio_gossip._control.sockets import peer_uid
from trio_gossip._util.text import BadInputError

pytestmark = pytest.mark.sockets


@pytest.fixture
def path(socket_folder):
    return socket_folder / "a.sock"


@pytest.fixture(params=[0o000, 0o022, 0o077])
def umask(request):
    before = os.umask(request.param)
    yield request.param
    os.umask(before)


def mode_of(path: Path) -> int:
    return stat.S_IMODE(path.lstat().st_mode)


def connects(path: Path) -> int:
    """Try to connect, and return the error number, or 0 on success."""
    with socket.socket(socket.AF_UNIX) as client:
        return client.connect_ex(str(path))


def leave_a_stale_socket(path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(path))
        dead.listen()
    assert connects(path) == errno.ECONNREFUSED


def assert_refused(path: Path | str, part: str) -> None:
    with pytest.raises(BadInputError) as caught, closing(listen(str(path))):
        pass
    assert str(caught.value).startswith(f"--control {path}: ")
    assert part in str(caught.value)
    assert "\n" not in str(caught.value)


def test_the_socket_has_mode_600_whatever_the_umask(path, umask):
    with closing(listen(str(path))):
        assert stat.S_ISSOCK(path.lstat().st_mode)
        assert mode_of(path) == 0o600
        assert connects(path) == 0


def test_without_fchmod_the_socket_refuses_connections_until_chmod(path, monkeypatch, umask):
    """With fchmod and chmod in the opposite order, the socket would briefly be open to all."""
    seen = []
    chmod = Path.chmod

    def no_fchmod(*_):
        raise OSError(errno.EINVAL, "as on other systems")

    def watched(self, mode, **more):
        seen.append((mode_of(path), connects(path)))
        chmod(self, mode, **more)

    monkeypatch.setattr(module.os, "fchmod", no_fchmod)
    monkeypatch.setattr(Path, "chmod", watched)
    with closing(listen(str(path))):
        assert mode_of(path) == 0o600
        assert connects(path) == 0
    assert seen == [(0o777 & ~umask, errno.ECONNREFUSED)]


def test_the_socket_file_is_removed_on_close_even_after_an_error(path, socket_folder):
    with pytest.raises(ZeroDivisionError), closing(listen(str(path))):
        raise ZeroDivisionError
    assert not path.exists()
    with closing(listen(str(path))):
        pass
    assert list(socket_folder.iterdir()) == []


def test_the_file_of_an_agent_that_died_is_replaced(path):
    leave_a_stale_socket(path)
    with closing(listen(str(path))):
        assert connects(path) == 0
        assert mode_of(path) == 0o600


def test_a_socket_in_use_is_not_replaced(path):
    with closing(listen(str(path))):
        assert_refused(path, "already in use by another process")
        assert connects(path) == 0


def test_a_socket_with_a_full_backlog_counts_as_in_use(path):
    with socket.socket(socket.AF_UNIX) as busy, socket.socket(socket.AF_UNIX) as first:
        busy.bind(str(path))
        busy.listen(0)
        first.connect(str(path))  # the listen backlog is now full
        assert_refused(path, "already in use by another process")
        assert path.exists()


@pytest.mark.parametrize("kind", ["file", "folder", "link", "pipe"])
def test_a_path_that_is_not_a_socket_is_rejected_and_not_modified(path, socket_folder, kind):
    if kind == "file":
        path.write_text("precious")
    elif kind == "folder":
        path.mkdir()
    elif kind == "link":
        target = socket_folder / "target"
        leave_a_stale_socket(target)
        path.symlink_to(target)
    else:
        os.mkfifo(path)
    before = path.lstat()
    assert_refused(path, "the path exists and is not a socket")
    assert path.lstat() == before
    if kind == "file":
        assert path.read_text() == "precious"


@pytest.mark.parametrize(
    ("name", "part"),
    [
        ("no/such/folder.sock", "no such file or directory"),
        ("x" * 200, "path too long"),
        ("a\0b", "not a valid file path"),
        ("", ""),
    ],
)
def test_an_invalid_socket_path_gives_a_one_line_error(socket_folder, name, part):
    assert_refused(f"{socket_folder}/{name}", part)


@pytest.mark.skipif(os.geteuid() == 0, reason="root may write everywhere")
def test_an_unwritable_directory_gives_a_one_line_error(socket_folder, path):
    socket_folder.chmod(0o500)
    assert_refused(path, "permission denied")


def test_close_does_not_remove_a_socket_that_replaced_ours(path):
    with socket.socket(socket.AF_UNIX) as other:
        with closing(listen(str(path))):
            path.unlink()
            other.bind(str(path))
            other.listen()
        assert connects(path) == 0


def test_a_socket_replaced_during_the_staleness_check_is_not_removed(path, monkeypatch):
    leave_a_stale_socket(path)
    identities = iter([(1, 1), (2, 2)])
    monkeypatch.setattr(module, "_identity", lambda _: next(identities))
    assert_refused(path, "in use")
    assert path.exists()


def test_peer_uid_returns_the_peers_user_or_none_if_unavailable(monkeypatch):
    left, right = socket.socketpair(socket.AF_UNIX)
    with left, right:
        assert peer_uid(left) == os.geteuid()
        with monkeypatch.context() as system:
            system.delattr(sockets.socket, "SO_PEERCRED")
            assert peer_uid(left) is None
    assert peer_uid(left) is None  # closed
