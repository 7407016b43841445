"""With several members on a host, commands about the cluster need no ``--control``."""

import json
from contextlib import AsyncExitStack, asynccontextmanager, closing

import pytest

from tests.cli.processes import PATIENCE, command
from tests.drivers import driver_of
from trio_gossip import open_member
from trio_gossip._control import locations
from trio_gossip._control.listening import listen
from trio_gossip._runtime.readiness import Hold
from trio_gossip.cli.control import choice, client

pytestmark = pytest.mark.sockets

QUICK = {"bind": "127.0.0.1:0", "profile": "local", "leave_linger": 0.0}


@pytest.fixture(autouse=True)
def folder(socket_folder, monkeypatch):
    """Provide the only directory of control sockets."""
    monkeypatch.setattr(locations, "folders", lambda: [socket_folder])
    return socket_folder


@pytest.fixture(autouse=True)
def _patient_choice(monkeypatch):
    """Keep a pause of the machine from making all workers look as if they hang."""
    monkeypatch.setattr(choice, "NAME_SECONDS", PATIENCE)


@asynccontextmanager
async def workers(*names):
    async with AsyncExitStack() as stack:
        started = []
        for name in names:
            seeds = [each.local.address for each in started]
            opened = open_member(name, join=seeds, control=True, **QUICK)
            started.append(await stack.enter_async_context(opened))
        yield started


@pytest.mark.long
@pytest.mark.parametrize("words", ["members", "jobs", "shared set a 1", "state list", "owners a"])
async def test_a_command_about_the_cluster_uses_any_worker(words, monkeypatch):
    monkeypatch.setenv("TRIO_GOSSIP_CONTROL", "true")  # as for workers with env=True
    async with workers("a", "b"):
        done = await command(*words.split())
        assert done.exit_code == 0, done.output


@pytest.mark.long
@pytest.mark.parametrize("words", ["leave", "info", "tags a=1", "state set a 1", "broadcast a"])
async def test_a_command_about_one_member_needs_a_choice(words):
    async with workers("a", "b"):
        assert "choose one with --control a" in (await command(*words.split())).stderr


@pytest.mark.long
async def test_two_clusters_need_a_choice_even_if_their_members_have_the_same_names():
    async with workers("a", "b"), workers("a"):
        assert "3 members are running on this host" in (await command("members")).stderr


@pytest.mark.long
async def test_a_worker_that_has_left_is_not_asked():
    async with workers("a", "b") as (a, _):
        await a.leave()
        assert (await command("shared", "set", "key", "1")).exit_code == 0
        assert a.shared.get("key") is None


@pytest.mark.long
@pytest.mark.parametrize(("name", "code"), [("a", 0), ("a-stranger", 2)])
async def test_a_worker_that_hangs_is_recognized_by_its_socket(folder, name, code, monkeypatch):
    monkeypatch.setattr(choice, "NAME_SECONDS", client.NAME_SECONDS)  # this wait runs out
    async with workers("b") as (b,), open_member("a", join=[b.local.address], **QUICK):
        with closing(listen(str(folder / f"{name}.sock"))):
            assert (await command("members")).exit_code == code


async def test_the_commands_take_lists_of_tags():
    async with workers("a") as (a,):
        await command("tags", "role=web,zone=a")
        assert a.local.tags == {"role": "web", "zone": "a"}
        assert "1 of 1" in (await command("members", "--tag", "zone=a, role=web")).output


@pytest.mark.long
@pytest.mark.parametrize(("cause", "line"), [(None, "yes"), ("it lacks keys", "no: it lacks keys")])
async def test_info_says_whether_the_only_member_is_ready_and_why_not(cause, line):
    async with workers("a") as (member,):
        await member.wait_ready()
        driver_of(member).features.readiness.set(Hold.UNRESPONSIVE, cause)
        plain = await command("info")
        assert plain.exit_code == 0
        assert f"\nready         {line}\n" in plain.stdout
        fields = json.loads((await command("info", "--json")).stdout)
        assert (fields["is_ready"], fields["cause"]) == (cause is None, cause)
