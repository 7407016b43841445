"""With ``tls_watch``, members follow certificate files that are replaced as Kubernetes does it."""

import asyncio
import logging
import shutil
import subprocess
import sys
import tempfile
import threading
from contextlib import AsyncExitStack
from functools import partial
from itertools import permutations
from pathlib import Path

import pytest
import trio

from tests.bootstrap.options import QUICK, echo
from tests.cli.certificate_files import CA, OTHER_CA, issued
from tests.runtime.world import until
from trio_gossip import open_member, start_member
from trio_gossip._bootstrap import security
from trio_gossip_transports._tls import transport

pytestmark = [pytest.mark.sockets, pytest.mark.long]

HERE = "127.0.0.1:0"
PATIENCE = 60.0

wait_until = partial(until, step=0.01)


class MountedSecret:
    """A member's three files, as links through ``..data``, which each update replaces."""

    def __init__(self, parent, name, leaf=None, trusted=(CA,)):
        self.folder = parent / name
        self.folder.mkdir()
        self.paths = {file: self.folder / file for file in ("tls_cert", "tls_key", "tls_ca")}
        self.options = {**self.paths, "tls_packets": True, "tls_watch": True, **QUICK}
        self._version = None
        self.update(leaf or issued(name), trusted)
        for file, path in self.paths.items():
            path.symlink_to(f"..data/{file}")

    def update(self, leaf, trusted=(CA,), mode=0o440, **replaced):
        """Swap in new files. ``replaced`` gives a file other contents, or None to leave it out."""
        contents = {
            "tls_cert": leaf.cert_chain_pems[0].bytes(),
            "tls_key": leaf.private_key_pem.bytes(),
            "tls_ca": b"".join(ca.cert_pem.bytes() for ca in trusted),
        }
        version = Path(tempfile.mkdtemp(prefix="..", dir=self.folder))
        for file, data in (contents | replaced).items():
            if data is not None:
                (version / file).write_bytes(data)
                (version / file).chmod(mode)
        (self.folder / "..data_tmp").symlink_to(version.name)
        (self.folder / "..data_tmp").replace(self.folder / "..data")
        if self._version is not None:
            shutil.rmtree(self._version)
        self._version = version


class Looks:
    """A count of the times that any member has read its files for their checksum."""

    def __init__(self, checksum_files):
        self._checksum_files = checksum_files
        self.count = 0

    def __call__(self, files):
        self.count += 1
        return self._checksum_files(files)

    async def wait_for_several(self):
        goal = self.count + 8
        await wait_until(lambda: self.count >= goal)


@pytest.fixture(autouse=True)
def looks(monkeypatch):
    counted = Looks(security.checksum_files)
    monkeypatch.setattr(security, "checksum_files", counted)
    monkeypatch.setattr(security, "WATCH_SECONDS", 0.01)
    return counted


@pytest.fixture
def reloaded(caplog):
    """Return an event that is set when a member logs a reload, in any thread."""
    event = threading.Event()

    def notice(record):
        if record.getMessage().startswith("certificates reloaded"):
            event.set()
        return True

    caplog.set_level(logging.INFO, "trio_gossip.certificates")
    logging.getLogger("trio_gossip.certificates").addFilter(notice)
    yield event
    logging.getLogger("trio_gossip.certificates").removeFilter(notice)


def reloads(member):
    return member.statistics().transport.reloads


def warnings(caplog):
    return [each.getMessage() for each in caplog.records if each.name == "trio_gossip.certificates"]


async def test_three_members_renew_and_change_their_ca_without_a_failed_call(tmp_path, caplog):
    secrets = {name: MountedSecret(tmp_path, name) for name in "abc"}
    members = {}

    async def call_each_other():
        for caller, callee in permutations(members, 2):
            assert await members[caller].ask(callee, "echo", b"hi") == b"hi"

    async def enter(stack, name, secret):
        seeds = [member.local.address for member in members.values()]
        member = await stack.enter_async_context(
            open_member(name, HERE, join=seeds, **secret.options)
        )
        member.answers("echo")(echo)
        members[name] = member
        for one, other in permutations(members, 2):
            await members[one].wait_member(other)

    rounds = [(CA, [CA]), (CA, [CA, OTHER_CA]), (OTHER_CA, [CA, OTHER_CA]), (OTHER_CA, [OTHER_CA])]
    with trio.fail_after(PATIENCE):
        async with AsyncExitStack() as stack:
            for name, secret in secrets.items():
                await enter(stack, name, secret)
            await call_each_other()
            for number, (signer, trusted) in enumerate(rounds, 1):
                for name, secret in secrets.items():
                    secret.update(issued(name, ca=signer, last=90), trusted)
                while any(reloads(member) < number for member in members.values()):
                    await call_each_other()
                await call_each_other()

            # Open connections outlast a reload, so only a newcomer proves what all three now use.
            newcomer = MountedSecret(tmp_path, "d", issued("d", ca=OTHER_CA), [OTHER_CA])
            await enter(stack, "d", newcomer)
            await call_each_other()
            assert [reloads(member) for member in members.values()] == [4, 4, 4, 0]
    assert warnings(caplog) == []


BOTH_CAS = CA.cert_pem.bytes() + OTHER_CA.cert_pem.bytes()


@pytest.mark.parametrize(
    ("fault", "file", "cause"),
    [
        ({"tls_key": None}, "tls_key", "no such file"),
        ({"tls_cert": b""}, "tls_cert", "no certificate in PEM format"),
        ({"tls_ca": BOTH_CAS[:-100]}, "tls_ca", "the file is incomplete"),
        ({"tls_key": issued("b").private_key_pem.bytes()}, "tls_key", "does not match"),
        ({"leaf": issued("a", first=-9, last=-1)}, "tls_cert", "has expired"),
        ({"leaf": issued("a", ca=OTHER_CA), "mode": 0o644}, "tls_cert", "not signed by any CA"),
    ],
    ids=["missing", "empty", "cut off", "mismatched", "expired", "untrusted and world-readable"],
)
async def test_unusable_files_cause_one_warning_and_good_ones_are_loaded_after_them(
    tmp_path, caplog, looks, fault, file, cause
):
    secret = MountedSecret(tmp_path, "a")
    renewed = issued("a", last=90)
    async with open_member("a", HERE, **secret.options) as a:
        secret.update(**{"leaf": renewed} | fault)
        await looks.wait_for_several()
        (warning,) = warnings(caplog)
        assert f"keeping the old ones: {file} {secret.paths[file]}: " in warning
        assert cause in warning
        assert reloads(a) == 0
        secret.update(renewed)
        await wait_until(lambda: reloads(a) == 1)


async def test_the_same_contents_are_not_loaded_again_even_after_a_reload_by_hand(
    tmp_path, looks, monkeypatch
):
    secret = MountedSecret(tmp_path, "a")
    async with open_member("a", HERE, **secret.options) as a:
        secret.update(issued("a"))
        await looks.wait_for_several()
        assert reloads(a) == 0

        # The watch must not get ahead of the call.
        with monkeypatch.context() as patch:
            patch.setattr(security, "FileState", type("Never", (), {"SETTLED": None}))
            secret.update(issued("a", last=90))
            await a.reload_certificates()
        await looks.wait_for_several()
        assert reloads(a) == 1


async def test_a_member_without_tls_watch_leaves_new_files_alone(tmp_path, looks):
    unwatched = MountedSecret(tmp_path, "a")
    del unwatched.options["tls_watch"]
    async with (
        open_member("a", HERE, **unwatched.options) as a,
        open_member("b", HERE, **MountedSecret(tmp_path, "b").options),
    ):
        unwatched.update(issued("a", last=90))
        await looks.wait_for_several()
        assert reloads(a) == 0


async def test_files_that_are_rewritten_during_their_load_are_not_used(
    tmp_path, looks, monkeypatch
):
    secret = MountedSecret(tmp_path, "a")
    load = security.load_certificates

    def load_between_two_writes(files, name):
        secret.update(issued("a"), [OTHER_CA, CA])
        loaded = load(files, name)
        secret.update(issued("a"))
        return loaded

    async with open_member("a", HERE, **secret.options) as a:
        monkeypatch.setattr(security, "load_certificates", load_between_two_writes)
        secret.update(issued("a", last=90))
        await looks.wait_for_several()
        assert reloads(a) == 0


@pytest.mark.parametrize("renewed", ["caller", "callee"])
async def test_a_reload_does_not_fail_a_call_that_is_connecting(tmp_path, monkeypatch, renewed):
    secrets = {name: MountedSecret(tmp_path, name) for name in ("caller", "callee")}
    handshake = transport.perform_handshake
    wait = security.Security._wait_for_handshakes
    is_due = trio.Event()

    async def announce_and_wait(self):
        is_due.set()
        await wait(self)

    async def renew_during_handshake(*arguments, accepted, **options):
        stream = await handshake(*arguments, accepted=accepted, **options)
        is_renewed_end = accepted == (renewed == "callee")
        if is_renewed_end and not stream.carries_packets and not is_due.is_set():
            secrets[renewed].update(issued(renewed, last=90))
            await is_due.wait()
        return stream

    monkeypatch.setattr(security.Security, "_wait_for_handshakes", announce_and_wait)
    monkeypatch.setattr(security, "HANDSHAKES_SECONDS", PATIENCE)
    async with (
        open_member("callee", HERE, **secrets["callee"].options) as callee,
        open_member("caller", HERE, **secrets["caller"].options) as caller,
    ):
        callee.answers("echo")(echo)
        await caller.join([callee.local.address])
        monkeypatch.setattr(transport, "perform_handshake", renew_during_handshake)
        assert await caller.ask("callee", "echo", b"hi") == b"hi"
        await wait_until(lambda: reloads(caller) + reloads(callee) == 1)


async def test_endless_handshakes_do_not_put_off_a_reload(tmp_path, monkeypatch):
    monkeypatch.setattr(security, "HANDSHAKES_SECONDS", 0.05)
    monkeypatch.setattr(transport.TLSTransport, "_is_in_handshake", True)
    secret = MountedSecret(tmp_path, "a")
    async with open_member("a", HERE, **secret.options) as a:
        secret.update(issued("a", last=90))
        await wait_until(lambda: reloads(a) == 1)


async def test_an_unexpected_error_does_not_end_the_watch(tmp_path, caplog, monkeypatch):
    def fail(_files, _name):
        raise RuntimeError("can't start new thread")

    secret = MountedSecret(tmp_path, "a")
    async with open_member("a", HERE, **secret.options) as a:
        with monkeypatch.context() as patch:
            patch.setattr(security, "load_certificates", fail)
            secret.update(issued("a", last=90))
            await wait_until(lambda: warnings(caplog))
        await wait_until(lambda: reloads(a) == 1)
    assert "can't start new thread" in warnings(caplog)[0]


async def test_a_hanging_read_does_not_hold_up_the_stop_and_the_watch_ends(tmp_path, monkeypatch):
    began = threading.Event()
    released = threading.Event()
    returned = threading.Event()

    def hang(_files):
        began.set()
        released.wait(PATIENCE)
        returned.set()

    def is_watching():
        nurseries = trio.lowlevel.current_root_task().child_nurseries
        names = [task.name for nursery in nurseries for task in nursery.child_tasks]
        return "file watch" in names

    try:
        async with open_member("a", HERE, **MountedSecret(tmp_path, "a").options):
            monkeypatch.setattr(security, "checksum_files", hang)
            await wait_until(began.is_set)
            assert is_watching()
        await wait_until(lambda: not is_watching())
        assert not returned.is_set()
    finally:
        released.set()


def test_a_member_on_asyncio_follows_its_files(tmp_path, reloaded):
    secret = MountedSecret(tmp_path, "a")

    async def main():
        async with open_member("a", HERE, **secret.options):
            secret.update(issued("a", last=90))
            assert await asyncio.to_thread(reloaded.wait, PATIENCE)

    asyncio.run(main())


def test_a_member_of_start_member_follows_its_files(tmp_path, reloaded):
    secret = MountedSecret(tmp_path, "a")
    with start_member("a", HERE, **secret.options):
        secret.update(issued("a", last=90))
        assert reloaded.wait(PATIENCE)


AGENT = """
import os, sys
from trio_gossip._bootstrap import security
from trio_gossip.cli.commands import commands

class Recorder:
    def find_spec(self, name, path=None, target=None):
        os.write(1, f"imported {name}\\n".encode())

def load(files, name, load=security.load_certificates):
    loaded = load(files, name)
    security.load_certificates = load
    sys.meta_path.insert(0, Recorder())
    return loaded

security.load_certificates = load
security.WATCH_SECONDS = 0.01
commands(sys.argv[1:])
"""
"""An agent that looks at its files often, and prints each import after their first load."""


async def test_an_agent_follows_its_files_names_its_options_and_imports_nothing(tmp_path):
    secret = MountedSecret(tmp_path, "a")
    config = tmp_path / "agent.toml"
    entries = [f'{file.replace("_", "-")} = "{path}"' for file, path in secret.paths.items()]
    config.write_text("\n".join([*entries, "tls-watch = true"]))
    command = [sys.executable, "-c", AGENT, "--log-level", "info", "agent", "--config", config]
    command += ["--name", "a", "--bind", HERE, "--no-control", "--json"]
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    agent = await trio.lowlevel.open_process(command, **pipes)

    async def read_until(text):
        output = b""
        while text.encode() not in output:
            data = await agent.stdout.receive_some()
            assert data, output
            output += data
        return output

    try:
        with trio.fail_after(PATIENCE):
            await read_until('"started"')
            secret.update(issued("a", first=-9, last=-1))
            output = await read_until("keeping the old ones: --tls-cert ")
            secret.update(issued("a", last=90))
            output += await read_until("certificates reloaded")
            assert b"imported" not in output
            agent.terminate()
            assert await agent.wait() == 0
    finally:
        agent.kill()
        await agent.wait()
        await agent.stdout.aclose()
