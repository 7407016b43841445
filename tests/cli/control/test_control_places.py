"""Commands find their user's agents despite changes to directories and environment variables."""

from __future__ import annotations

import os
import shutil
import socket
import time
from contextlib import closing
from pathlib import Path

import pytest
import trio

from tests.cli.control.control_helpers import serving
from trio_gossip._control import locations as module
from trio_gossip._control.discovery import find
from trio_gossip._control.listening import listen, listens
from trio_gossip._control.locations import Location, open_locations
from trio_gossip._util.text import BadInputError

pytestmark = pytest.mark.sockets

LONG = "x" * 100
"""A directory name that makes every path below it too long for a Unix socket."""


class Machine:
    """The directory layout of a machine with one user, who is not logged in."""

    def __init__(self, root, monkeypatch):
        self.root = root
        self._patch = monkeypatch
        for name in ("shm", "tmp", "run", "job", LONG):
            (root / name).mkdir()
        monkeypatch.setattr(module, "SHARED", (str(root / "shm"), str(root / "tmp")))
        monkeypatch.setattr(module, "SESSIONS", str(root / "run"))
        monkeypatch.setattr(module, "SERVICE", str(root / "service"))
        self.environment()

    def environment(self, **variables):
        """Set the environment for the agents and commands that are started next."""
        for name in ("XDG_RUNTIME_DIR", "TMPDIR", "HOME"):
            self._patch.delenv(name, raising=False)
        for name, folder in variables.items():
            self._patch.setenv(name, str(self.root / folder))

    def log_in(self):
        folder = self.root / "run" / str(os.geteuid())
        folder.mkdir(mode=0o700)
        return folder


@pytest.fixture
def machine(socket_folder, monkeypatch):
    return Machine(socket_folder, monkeypatch)


def refusal():
    with pytest.raises(BadInputError) as caught:
        find()
    assert "\n" not in str(caught.value)
    return str(caught.value)


@pytest.mark.parametrize("lost", ["nothing", "shm", "tmp", "job", "run"])
@pytest.mark.parametrize(
    ("of_agent", "of_command"),
    [
        ({}, {"XDG_RUNTIME_DIR": "run/0", "TMPDIR": "job", "HOME": "job"}),
        ({"TMPDIR": "job"}, {}),
        ({"XDG_RUNTIME_DIR": "job"}, {"TMPDIR": "tmp"}),
        ({"XDG_RUNTIME_DIR": LONG}, {"TMPDIR": LONG}),
    ],
)
def test_an_agent_is_found_despite_different_environment_variables(
    machine, of_agent, of_command, lost
):
    if lost != "nothing":
        shutil.rmtree(machine.root / lost)
    machine.environment(**of_agent)
    with open_locations(None, "a"):
        machine.environment(**of_command)
        assert find().endswith("/a.sock")
    assert "no control socket found for " in refusal()


def test_a_login_adds_a_socket_in_the_session_directory(machine):
    with open_locations(None, "a") as locations:
        folder = machine.log_in() / "trio-gossip"
        for location in locations:
            location.ensure_listening()
        assert [each.name for each in folder.iterdir()] == ["a.sock"]


def test_two_agents_with_the_same_name_get_distinct_socket_names(machine):
    with open_locations(None, "a"), open_locations(None, "a"):
        assert (
            "2 members are running on this host (a, a-2); choose one with --control " in refusal()
        )


def test_the_agent_of_the_systemd_unit_is_found_last_and_members_do_not_listen_there(
    machine, monkeypatch
):
    (folder := machine.root / "service").mkdir(mode=0o700)
    with open_locations(str(folder / "agent.sock"), "a"):
        with open_locations(None, "b"):
            assert find().endswith("/b.sock")
            assert os.listdir(folder) == ["agent.sock"]
            assert find("a", lambda path: "a" if "agent" in path else "b").endswith("/agent.sock")
        monkeypatch.setattr(os, "geteuid", lambda: folder.stat().st_uid + 1)  # as root does
        assert find() == str(folder / "agent.sock")
        folder.chmod(0o777)
        assert f"skipped {folder}: writable by other users" in refusal()


def test_a_user_who_cannot_read_the_directory_of_the_systemd_unit_is_told(machine, monkeypatch):
    (folder := machine.root / "service").mkdir(mode=0o700)
    monkeypatch.setattr(os, "access", lambda *_: False)  # the tests may run as root
    assert f"skipped {folder}: permission denied" in refusal()


def test_without_any_socket_the_error_says_how_to_turn_it_on(machine):
    assert "a program has one only with control=True" in refusal()


def test_an_agent_reuses_the_socket_path_of_a_killed_agent(machine):
    folder = machine.root / "shm" / f"trio-gossip-{os.geteuid()}"
    folder.mkdir(mode=0o700)
    with socket.socket(socket.AF_UNIX) as killed:
        killed.bind(str(folder / "a.sock"))
    assert "no control socket found for " in refusal()
    with open_locations(None, "a"):
        assert find() == str(folder / "a.sock")


def test_old_sockets_of_killed_agents_are_removed(machine):
    """A job may use a different member name on each run."""
    with open_locations(None, "lives"):
        folder = Path(find()).parent
        for name, age in (("killed", 100), ("starting", 0), ("lives", 100)):
            path = folder / f"{name}.sock"
            if name != "lives":
                with closing(socket.socket(socket.AF_UNIX)) as left:
                    left.bind(str(path))
            os.utime(path, (time.time() - age,) * 2)
        with open_locations(None, "next"):
            names = {path.stem for path in folder.iterdir()}
    assert names == {"lives", "starting", "next"}


def test_a_folder_that_others_can_write_to_is_not_used(machine):
    folder = machine.root / "shm" / f"trio-gossip-{os.geteuid()}"
    folder.mkdir()
    folder.chmod(0o777)
    with open_locations(None, "a") as locations:
        assert locations[0].error == f"{folder}: writable by other users"
        assert find().startswith(str(machine.root / "tmp"))
        assert os.listdir(folder) == []
    assert f"; skipped {folder}: writable by other users" in refusal()


def test_nothing_is_created_in_the_runtime_directory_of_another_user(machine, monkeypatch):
    """After "sudo -E", a directory owned by root would be unusable for the user's next agent."""
    folder = machine.log_in()
    machine.environment(XDG_RUNTIME_DIR=folder)
    monkeypatch.setattr(module.os, "geteuid", lambda: folder.stat().st_uid + 1)
    with open_locations(None, "a") as locations:
        assert (
            locations[0].error
            == f"{folder}/trio-gossip: the parent directory belongs to another user"
        )
    assert os.listdir(folder) == []


def test_the_error_suggests_the_socket_of_another_users_agent(machine):
    folder = machine.root / "tmp" / "trio-gossip-4711"
    folder.mkdir()
    (folder / f"{LONG}.sock").touch()
    with closing(listen(str(folder / "a.sock"))):
        assert f"or pass --control {folder}/a.sock" in refusal()


async def test_a_deleted_control_socket_is_recreated(socket_folder, autojump_clock, caplog):
    folder = socket_folder / "run"
    folder.mkdir()
    path = folder / "a.sock"

    async def until(condition):
        with trio.fail_after(10_000):
            while not condition():
                await trio.sleep(1)

    async with serving(path) as server:
        path.unlink()
        await until(lambda: listens(path))
        assert caplog.text == ""
        shutil.rmtree(folder)
        await until(lambda: caplog.records)
        folder.mkdir()
        await until(lambda: server._locations[0].listener and listens(path))
    (record,) = caplog.records
    assert record.getMessage().endswith(f"(--control {path}: no such file or directory)")
    assert os.listdir(folder) == []


def test_a_check_that_runs_after_the_stop_creates_no_socket():
    location = Location(lambda: pytest.fail("it has listened again"))
    location.close()
    location.ensure_listening()
    assert location.listener is None
