"""The arguments of ``open_member`` have the same effects as the agent's options."""

import json
import subprocess
import sys
from contextlib import AsyncExitStack
from inspect import signature

import pytest
import trio

from tests.bootstrap.options import QUICK, echo, tls
from tests.cli.certificate_files import OTHER_CA, issued
from tests.cli.control.control_helpers import connect, send_request, wait_until
from tests.drivers import driver_of
from trio_gossip import Config, ConfigError, JoinError, MemberState, open_member, start_member
from trio_gossip._bootstrap.options.table import OPTIONS
from trio_gossip._control import discovery, locations
from trio_gossip._control.wire import pack, tree_from
from trio_gossip_transports import Key, Keyring

pytestmark = pytest.mark.sockets

HERE = "127.0.0.1:0"


def test_every_option_of_the_agent_has_an_argument_or_a_setting():
    agent_only = {"log_level", "json", "leave_at_eof", "check_config", "on_event", "answers"}
    assert {each.key for each in OPTIONS if not each.is_for_programs} == agent_only
    accepted = {*signature(open_member).parameters, *dir(Config), "config_file", "no_control"}
    assert {each.key for each in OPTIONS} - accepted == agent_only


async def test_settings_can_be_passed_as_keyword_arguments():
    async with open_member("a", HERE, profile="wan", probe_interval=7) as a:
        assert a.config == Config.wan(name="a", probe_interval=7)
    async with open_member("a", HERE, config=Config.safe(name="x"), packet_bytes_max=4000) as a:
        assert a.config == Config.safe(name="a", packet_bytes_max=4000)
        assert driver_of(a).transport.packet_limit == 4000


async def test_the_key_of_the_user_takes_no_room_from_a_packet():
    async with open_member("a", HERE, **QUICK) as a:
        assert driver_of(a).transport.packet_limit == a.config.packet_bytes_max


async def test_a_keyring_keeps_its_encrypted_packets_within_the_limit():
    async with open_member("a", HERE, keyring=Keyring([Key.generate()]), **QUICK) as a:
        assert driver_of(a).transport.inner.packet_limit == a.config.packet_bytes_max


async def test_an_advertised_host_gets_the_bound_port():
    async with open_member("a", HERE, advertise="127.0.0.2") as a:
        assert a.local.address == ("127.0.0.2", driver_of(a).transport.local_address.port)


@pytest.mark.parametrize(
    ("arguments", "kind", "text"),
    [
        ({"probe_intervall": 2}, TypeError, "did you mean 'probe_interval'"),
        ({"tls_crt": "a.pem"}, TypeError, "did you mean 'tls_cert'"),
        ({"profile": "moon"}, ConfigError, "must be one of lan"),
        ({"profile": "wan", "config": Config.lan(name="a")}, ConfigError, "not both"),
        ({"accept_plain": True}, ConfigError, "^accept_plain needs keyring"),
        ({"tls_cert": "a.pem"}, ConfigError, "^TLS needs tls_key and tls_ca"),
        ({"tls_packets": True}, ConfigError, "^tls_packets needs tls_cert"),
        ({"tls_watch": True}, ConfigError, "^tls_watch needs tls_cert"),
        ({"control": "/nowhere/a.sock"}, ConfigError, "^control /nowhere/a.sock: no such"),
        ({"snapshot": "/nowhere/a"}, ConfigError, "^snapshot /nowhere/a: "),
    ],
)
async def test_errors_name_the_argument(arguments, kind, text):
    with pytest.raises(kind, match=text):
        async with open_member("a", HERE, **arguments):
            raise AssertionError("the block must not be entered")


@pytest.mark.long
@pytest.mark.parametrize("tls_packets", [False, True])
async def test_tls_rejects_unauthenticated_members_and_reloads_certificates(tmp_path, tls_packets):
    both = {"tls_packets": tls_packets, **QUICK}
    async with open_member("a", HERE, **tls(tmp_path, "a"), **both) as a:
        a.answers("echo")(echo)
        both["join"] = [a.local.address]
        async with open_member("b", HERE, **tls(tmp_path, "b"), **both) as b:
            with trio.fail_after(30):
                await b.wait_member("a")
            tls(tmp_path, "a", leaf=issued("a", last=99))
            renewed = await a.reload_certificates()
            tls(tmp_path, "a", leaf=issued("a", ca=OTHER_CA))
            with pytest.raises(ConfigError, match=r"^tls_cert .* not signed by any CA in"):
                await a.reload_certificates()
            tls(tmp_path, "a")
            assert (renewed - await a.reload_certificates()).days in (89, 90)
            assert await b.ask("a", "echo", b"hi") == b"hi"
        with pytest.raises(ConfigError, match="issued for 'b', not for 'c'"):
            async with open_member("c", HERE, **tls(tmp_path, "b"), **both):
                raise AssertionError("the block must not be entered")
        async with open_member("plain", HERE, plain=True, **QUICK) as plain:
            with pytest.raises(JoinError):
                await plain.join([a.local.address])
            with pytest.raises(ConfigError, match="without tls_cert"):
                await plain.reload_certificates()


@pytest.mark.long
async def test_a_running_cluster_is_encrypted_one_member_at_a_time():
    key = Key.generate()
    rounds = [None, {"accept_plain": True, "send_plain": True}, {"accept_plain": True}, {}]
    members, stops = {}, {}

    async def run(name, switches, task_status):
        seeds = [each.local.address for each in members.values()]
        encryption = (
            {"plain": True} if switches is None else {"keyring": Keyring([key]), **switches}
        )
        stop, stopped = stops[name] = trio.Event(), trio.Event()
        async with open_member(name, HERE, join=seeds, **QUICK, **encryption) as member:
            member.answers("echo")(echo)
            task_status.started(member)
            await stop.wait()
        stopped.set()

    async def end(name):
        del members[name]
        stops[name][0].set()
        await stops[name][1].wait()

    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            for switches in rounds:
                for name in "abc":
                    if name in members:
                        await end(name)
                    new = members[name] = await nursery.start(run, name, switches)
                    for other in members.keys() - {name}:
                        await new.wait_member(other)
                        await members[other].wait_member(name)
                        assert await new.ask(other, "echo", b"x") == b"x"
                        assert await members[other].ask(name, "echo", b"y") == b"y"
            async with open_member("plain", HERE, plain=True, **QUICK) as plain:
                with pytest.raises(JoinError):
                    await plain.join([members["a"].local.address])
            for name in "abc":
                await end(name)


@pytest.mark.long
async def test_a_snapshot_finds_the_cluster_without_a_seed(tmp_path):
    file = tmp_path / "members"
    async with open_member("a", HERE, **QUICK) as a:
        async with open_member("b", HERE, join=[a.local.address], snapshot=file, **QUICK):
            pass
        async with open_member("c", HERE, snapshot=file, **QUICK) as c:
            with trio.fail_after(30):
                assert (await c.wait_member("a")).address == a.local.address


@pytest.mark.long
@pytest.mark.parametrize("option", ["snapshot", "control"])
async def test_the_snapshot_and_a_monitor_do_not_count_as_readers_of_messages(
    socket_folder, option
):
    path = socket_folder / "a"
    async with open_member("a", HERE, **{option: path}, **QUICK) as a, AsyncExitStack() as stack:
        if option == "control":
            monitor = await stack.enter_async_context(await connect(path))
            await monitor.send_all(pack("monitor"))
        await wait_until(lambda: a.statistics().subscriptions)
        subscriptions = driver_of(a).features.subscriptions
        subscriptions._patience = 0.0
        with a.events(limit=1):
            await a.send_reliable("a", b"fills it")
            assert not subscriptions.has_room()


@pytest.mark.long
async def test_the_leave_command_ends_the_membership_but_not_the_program(socket_folder):
    path = socket_folder / "b.sock"
    async with (
        open_member("a", HERE, **QUICK) as a,
        open_member("b", HERE, join=[a.local.address], control=path, **QUICK) as b,
    ):
        assert (await send_request(path, "leave")).rows == (["acked", 1],)
        assert b.local.state is MemberState.LEFT
        assert "nothing to reload" in (await send_request(path, "reload")).error
        assert (await send_request(path, "join", str(a.local.address))).error is None
        assert b.local.state is MemberState.ALIVE
    assert not path.exists()


@pytest.mark.long
async def test_each_worker_on_a_host_has_its_own_control_socket(socket_folder, monkeypatch):
    monkeypatch.setattr(locations, "folders", lambda: [socket_folder / "s"])
    async with AsyncExitStack() as stack:
        for name in ("w1", "w2"):
            await stack.enter_async_context(open_member(name, HERE, control=True))
        for name in ("w1", "w2"):
            response = await send_request(discovery.find(name), "info")
            assert tree_from(response.rows)["member"]["name"] == name
    assert not list(socket_folder.glob("s/*"))


@pytest.mark.long
def test_a_cli_command_reaches_a_member_in_a_thread(tmp_path, socket_folder):
    path = socket_folder / "a.sock"
    with start_member("a", HERE, control=path, **tls(tmp_path, "a"), **QUICK) as a:
        command = [sys.executable, "-m", "trio_gossip", "info", "--json", "--control", str(path)]
        info = json.loads(subprocess.check_output(command, timeout=60))
        assert info["security"]["certificate_until"] == a.reload_certificates().isoformat()
        assert (info["profile"], a.config.leave_linger) == ("local", 0.0)


@pytest.mark.long
def test_the_control_server_is_imported_only_when_used_and_needs_no_extra(socket_folder):
    program = """
import sys, trio_gossip
optional = {"trio_gossip._control.handlers", "trio_gossip.cli", "click", "rich"}
def loaded(): return optional & {*sys.modules}
with trio_gossip.start_member("a", "127.0.0.1:0"): print(*loaded())
with trio_gossip.start_member("a", "127.0.0.1:0", control=sys.argv[1]): print(*loaded())
"""
    command = [sys.executable, "-c", program, str(socket_folder / "a.sock")]
    assert subprocess.check_output(command, timeout=60) == b"\ntrio_gossip._control.handlers\n"
