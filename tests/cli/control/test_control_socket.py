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
from trio_gossip._control import wire
from trio_gossip._control.listening import listen
from trio_gossip._control.wire import peer_uid
from trio_gossip._util.text import BadInputError

pytestmark = pytest.mark.sockets


@pytest.fixture
def path(tmp_path):
    return tmp_path / "a.sock"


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


def test_only_its_owner_may_open_it_whatever_the_umask(path, umask):
    with closing(listen(str(path))):
        assert stat.S_ISSOCK(path.lstat().st_mode)
        assert mode_of(path) == 0o600
        assert connects(path) == 0


def test_where_a_socket_has_no_mode_of_its_own_nobody_connects_too_early(path, monkeypatch, umask):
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


def test_it_is_gone_after_the_block_also_after_an_error(path, tmp_path):
    with pytest.raises(ZeroDivisionError), closing(listen(str(path))):
        raise ZeroDivisionError
    assert not path.exists()
    with closing(listen(str(path))):
        pass
    assert list(tmp_path.iterdir()) == []


def test_the_file_of_an_agent_that_died_is_replaced(path):
    leave_a_stale_socket(path)
    with closing(listen(str(path))):
        assert connects(path) == 0
        assert mode_of(path) == 0o600


def test_a_living_agent_keeps_its_socket(path):
    with closing(listen(str(path))):
        assert_refused(path, "already in use by another process")
        assert connects(path) == 0


def test_an_agent_that_is_too_busy_to_accept_is_alive(path):
    with socket.socket(socket.AF_UNIX) as busy, socket.socket(socket.AF_UNIX) as first:
        busy.bind(str(path))
        busy.listen(0)
        first.connect(str(path))  # the listen backlog is now full
        assert_refused(path, "already in use by another process")
        assert path.exists()


@pytest.mark.parametrize("kind", ["file", "folder", "link", "pipe"])
def test_what_is_no_socket_is_left_alone(path, tmp_path, kind):
    if kind == "file":
        path.write_text("precious")
    elif kind == "folder":
        path.mkdir()
    elif kind == "link":
        target = tmp_path / "target"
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
def test_a_path_that_cannot_be_is_one_line(tmp_path, name, part):
    assert_refused(f"{tmp_path}/{name}", part)


@pytest.mark.skipif(os.geteuid() == 0, reason="root may write everywhere")
def test_a_folder_without_permission_is_one_line(tmp_path, path):
    tmp_path.chmod(0o500)
    assert_refused(path, "permission denied")


def test_the_socket_of_somebody_who_has_replaced_ours_is_not_removed(path):
    with socket.socket(socket.AF_UNIX) as other:
        with closing(listen(str(path))):
            path.unlink()
            other.bind(str(path))
            other.listen()
        assert connects(path) == 0


def test_a_socket_that_comes_to_life_while_it_is_looked_at_is_not_removed(path, monkeypatch):
    leave_a_stale_socket(path)
    identities = iter([(1, 1), (2, 2)])
    monkeypatch.setattr(module, "_identity", lambda _: next(identities))
    assert_refused(path, "in use")
    assert path.exists()


def test_the_user_at_the_other_end_is_known_where_the_system_tells(monkeypatch):
    left, right = socket.socketpair(socket.AF_UNIX)
    with left, right:
        assert peer_uid(left) == os.geteuid()
        with monkeypatch.context() as system:
            system.delattr(wire.socket, "SO_PEERCRED")
            assert peer_uid(left) is None
    assert peer_uid(left) is None  # closed
