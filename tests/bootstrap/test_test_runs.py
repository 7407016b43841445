"""The processes of a test run, and those of other users, beside the other members of a host."""

import os
import socket
import sys
from contextlib import asynccontextmanager

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import open_member
from trio_gossip.testing.plugin import RUN_VARIABLE
from trio_gossip_transports import Key, Keyring

pytestmark = pytest.mark.sockets
pytest_plugins = ["pytester"]

HERE = "127.0.0.1"


@pytest.fixture
def member(monkeypatch, set_default_ports):
    """Provide a function that opens a member as a process of a run, or with "", of none."""
    ports = []
    for _ in range(3):
        with socket.create_server((HERE, 0)) as free:
            ports.append(free.getsockname()[1])
    set_default_ports(*ports)

    @asynccontextmanager
    async def start(name, run, bind=HERE, **options):
        monkeypatch.setenv(RUN_VARIABLE, run)
        async with open_member(name, bind, cluster="shop", leave_linger=0.0, **options) as opened:
            yield opened

    return start


def names(member):
    return sorted(each.name for each in member.members())


@pytest.mark.parametrize(("first", "second"), [("", "run"), ("run", ""), ("run", "other run")])
async def test_a_test_and_a_server_on_one_host_stay_apart(member, first, second, caplog):
    async with member("a", first) as a, member("b", second) as b:
        assert (names(a), names(b), b.is_ready) == (["a"], ["b"], True)
    assert "WARNING" not in caplog.text


@pytest.mark.long
async def test_a_test_does_not_dial_a_server_that_is_too_busy_for_beacons(member):
    async with member("server", "") as server:
        driver_of(server).transport.locator.respond = lambda *_: None
        async with member("test", "run"):
            assert names(server) == ["server"]


@pytest.mark.long
async def test_the_processes_of_a_run_find_each_other_beside_a_server(member):
    async with member("server", ""), member("a", "run"), member("b", "run") as b:
        assert names(b) == ["a", "b"]


@pytest.mark.long
@pytest.mark.parametrize("run", ["", "run"])
async def test_a_test_reaches_the_seed_that_it_names(member, run):
    async with member("seed", run), member("test", "run", f"{HERE}:0", join=[HERE]) as test:
        assert names(test) == ["seed", "test"]


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has 127.0.0.2")
async def test_another_host_reaches_a_test_as_its_seed(member):
    async with member("test", "run"), member("far", "", "127.0.0.2", join=[HERE]) as far:
        assert names(far) == ["far", "test"]


@pytest.mark.long
def test_each_run_has_one_mark_for_all_its_workers_and_subprocesses(pytester, monkeypatch):
    pytester.makepyfile(
        f"""
        import os, pathlib, subprocess, sys, pytest

        READ = "from trio_gossip._util.run_mark import *; print(find_test_run().decode(), end='')"

        @pytest.mark.parametrize("number", range(2))
        def test_mark(number):
            pathlib.Path("mark-" + os.environ["{RUN_VARIABLE}"]).touch()
            if sys.platform == "linux":
                clean = {{"PYTHONPATH": os.pathsep.join(sys.path)}}
                mark = subprocess.check_output([sys.executable, "-c", READ], env=clean, text=True)
                pathlib.Path("mark-" + mark).touch()
        """
    )
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    for options in (["-pxdist", "-n2"], []):
        pytester.runpytest_subprocess("-ptrio_gossip", *options).assert_outcomes(passed=2)
    assert len(list(pytester.path.glob("mark-*"))) == 2


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells the owner of a port")
@pytest.mark.parametrize(("is_other", "has_keys"), [(True, False), (False, False), (True, True)])
async def test_plain_members_warn_of_another_user(member, monkeypatch, caplog, is_other, has_keys):
    user = os.geteuid()
    monkeypatch.setattr(os, "geteuid", lambda: user + is_other)
    keys = {"keyring": Keyring([Key(bytes(32))])} if has_keys else {"plain": True}
    is_warned = is_other and not has_keys
    async with member("a", "run", **keys), member("b", "run", **keys):
        assert (f"member a is a process of the user {user}" in caplog.text) is is_warned
        with trio.fail_after(30):
            while is_warned and "member b is a process" not in caplog.text:
                await trio.sleep(0.01)  # a log line has no event
