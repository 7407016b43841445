"""Real agents with control sockets, whose keys and certificates are changed at run time."""

from __future__ import annotations

import json
import signal
import subprocess
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from tests.cli.certificate_files import issued, write_member
from tests.cli.processes import agent, command, run, running
from trio_gossip_transports import Keyring

pytestmark = pytest.mark.sockets


async def run_json(*arguments, **more):
    """Run a command that must succeed, and return the JSON object that it prints."""
    result = await command(*arguments, "--json", **more)
    assert result.exit_code == 0, result.stderr
    assert result.stderr == ""
    return json.loads(result.stdout)


def fingerprints(path):
    return [key.fingerprint for key in Keyring.load(path).list()]


@asynccontextmanager
async def three_agents(socket_folder):
    """Start agents a, b and c with a shared key, each with a certificate and a control socket."""
    first = await command("keygen", "--out", socket_folder / "first.keys")
    assert first.exit_code == 0, first.stderr
    async with AsyncExitStack() as stack:
        agents, address = [], None
        for name in "abc":
            ring = socket_folder / f"{name}.keys"
            ring.write_bytes((socket_folder / "first.keys").read_bytes())
            ring.chmod(0o600)
            files = write_member(socket_folder, name)
            options = [
                "--keyring",
                ring,
                "--label",
                "test",
                "--control",
                socket_folder / f"{name}.sock",
            ]
            options += ["--tls-cert", files.certificate, "--tls-key", files.key]
            options += ["--tls-ca", files.ca, *(["--join", address] if address else [])]
            started, bound = await stack.enter_async_context(agent(name, *map(str, options)))
            agents.append(started)
            address = address or bound
            for earlier in agents[:-1]:
                await earlier.member_event("member_joined", name)
        yield agents


@pytest.mark.long
async def test_the_keys_of_a_cluster_are_changed_from_the_command_line(socket_folder):
    async with three_agents(socket_folder) as (a, b, c):
        (old,) = fingerprints(socket_folder / "a.keys")
        made = await command("keygen")
        sockets = {name: ("--control", socket_folder / f"{name}.sock") for name in "abc"}

        async def check(expected, report):
            assert report["error"] is None
            members = report["members"]
            assert {each["name"]: each["keys"] for each in members} == dict.fromkeys(
                "abc", expected
            )
            assert [fingerprints(socket_folder / f"{name}.keys") for name in "abc"] == [
                expected
            ] * 3

        await check([old], await run_json("keys", "list", *sockets["a"]))
        # Pass the key through a pipe, because every user can see command-line arguments.
        report = await run_json("keys", "install", "-", *sockets["a"], given=made.stdout)
        (new,) = {each for member in report["members"] for each in member["keys"]} - {old}
        await check([old, new], report)

        too_soon = await command("keys", "remove", old, *sockets["b"])
        assert too_soon.exit_code == 1
        assert "refused, nothing was changed" in too_soon.stderr
        assert too_soon.stderr.count("\n") == 1
        assert too_soon.stdout.count("'keys use ID'") == 1
        listing = await command("keys", "list", *sockets["b"])
        assert "'keys use ID'" not in listing.stdout

        await check([new, old], await run_json("keys", "use", new, *sockets["b"]))
        await check([new], await run_json("keys", "remove", old, *sockets["c"]))

        # Packets and streams still work under the new key.
        await a.type(b"still here\n")
        for other in (b, c):
            assert (await other.event("message_received"))["payload"] == "still here"
        found = await run_json("members", *sockets["c"])
        assert [each["state"] for each in found["members"]] == ["alive"] * 3
        for each in (a, b, c):
            assert made.stdout.strip().encode() not in each.errors
            seen = {json.loads(line)["event"] for line in each.lines}
            assert not seen & {"member_suspected", "member_failed"}


@pytest.mark.long
async def test_info_reload_and_leave_commands_work_on_a_tls_agent(socket_folder):
    files = write_member(socket_folder, "a")
    tls = ["--tls-cert", files.certificate, "--tls-key", files.key, "--tls-ca", files.ca]
    path = socket_folder / "a.sock"
    async with agent("a", *tls, "--control", str(path)) as (a, address):
        info = await run_json("info", "--control", path)
        assert info["member"]["name"] == "a"
        assert info["bound"] == address
        assert info["pid"] == a.process.pid
        write_member(socket_folder, "a", leaf=issued("a", last=99))
        until = (await run_json("reload", "--control", path))["until"]
        assert until > info["security"]["certificate_until"]
        assert (await run_json("leave", "--control", path)) == {"acked": 0}
        assert await a.end() == 0
        assert (await a.rest())[-1]["event"] == "left"
        assert not path.exists()


@pytest.mark.long
async def test_a_cluster_with_tls_packets_works_without_udp(socket_folder):
    options = {}
    for name in "ab":
        files = write_member(socket_folder, name)
        options[name] = ["--tls-cert", files.certificate, "--tls-key", files.key]
        options[name] += ["--tls-ca", files.ca, "--tls-packets"]
    control = ["--control", str(socket_folder / "a.sock")]
    async with (
        agent("a", *options["a"], *control) as (a, address),
        agent("b", *options["b"], "--join", address) as (b, _),
    ):
        await a.member_event("member_joined", "b")
        await b.type(b"hello\n")
        assert (await a.event("message_received"))["payload"] == "hello"
        info = await run_json("info", *control)
        assert info["security"]["tls_packets"] is True
        assert info["statistics"]["transport"]["inner"]["packets_sent"] == 0


@pytest.mark.long
async def test_a_stale_control_socket_is_replaced_and_removed_on_exit(socket_folder):
    path = socket_folder / "a.sock"
    async with agent("a", "--control", str(path)) as (a, _):
        a.process.kill()
        await a.end()
    assert path.is_socket()
    async with agent("a", "--control", str(path)) as (a, _):
        assert len((await run_json("members", "--control", path))["members"]) == 1
        a.process.send_signal(signal.SIGTERM)
        assert await a.end() == 0
    assert not path.exists()


@pytest.mark.long
async def test_an_agent_with_another_key_cannot_join_and_logs_why(socket_folder):
    for name in "ab":
        assert run("keygen", "--out", socket_folder / name).exit_code == 0
    async with agent("a", "--keyring", str(socket_folder / "a")) as (a, address):
        options = ["agent", "--json", "--name", "b", "--bind", "127.0.0.1:0", "--join", address]
        options += ["--keyring", str(socket_folder / "b")]
        async with running(*options, stdin=subprocess.DEVNULL) as b:
            result = await b.event("join_result")
            assert result["joined"] is False
            await a.error_line(b"encrypts with a key that is not on our keyring")
            await b.error_line(f"{address} does not know our key".encode())
