"""The start of a real member: its snapshot, and the signals that end its wait."""

import signal
import socket
import subprocess
import sys
import threading

import pytest
import trio

from tests.cli.processes import IMPORTS, environment
from tests.compatibility.mixed import PATIENCE
from tests.process.forked import run_forked
from tests.tiers import first_in_ci
from trio_gossip import open_member, start_member
from trio_gossip._bootstrap.snapshot import Snapshot

pytestmark = pytest.mark.sockets

OPTIONS = {"bind": "127.0.0.1:0", "leave_linger": 0}


@pytest.mark.long
@pytest.mark.parametrize("has_hung_entry", [False, True])
async def test_a_member_that_rejoins_by_its_snapshot_begins_with_the_keys(
    tmp_path, monkeypatch, has_hung_entry
):
    probe_and_join = Snapshot._probe_and_join

    async def hang_at_absent(self, cluster, name, *more):
        if name == "absent":
            await trio.sleep_forever()
        await probe_and_join(self, cluster, name, *more)

    monkeypatch.setattr(Snapshot, "_probe_and_join", hang_at_absent)
    file = tmp_path / "members"
    async with open_member("peer", **OPTIONS) as peer:
        peer.shared.set_text("motd", "hello")
        async with open_member("before", join=[peer.local.address], snapshot=file, **OPTIONS):
            pass
        if has_hung_entry:
            file.write_text(f"{file.read_text()}127.0.0.1:1 absent\n")
        endless = {"start_timeout": None, "stream_timeout": 10 * PATIENCE}
        with trio.fail_after(PATIENCE):
            async with open_member("after", snapshot=file, **endless, **OPTIONS) as member:
                assert member.shared.get_text("motd") == "hello"
                assert member.is_ready


HOLDER = """
import sys, trio_gossip

with trio_gossip.start_member("peer", "127.0.0.1:0") as member:
    member.shared.set_text("motd", "hello")
    print(member.local.address)
    sys.stdin.read()
"""


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32", reason="needs POSIX signals")
def test_a_start_waits_for_a_paused_member_of_its_snapshot(tmp_path):
    file = tmp_path / "members"
    with subprocess.Popen(
        [sys.executable, "-uc", HOLDER],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env=environment(),
    ) as peer:
        pause = threading.Timer(4, peer.send_signal, [signal.SIGCONT])
        try:
            with start_member(
                "before", join=[peer.stdout.readline().strip()], snapshot=file, **OPTIONS
            ):
                pass
            peer.send_signal(signal.SIGSTOP)
            pause.start()
            with start_member("after", snapshot=file, **OPTIONS) as member:
                assert member.shared.get_text("motd") == "hello"
        finally:
            pause.cancel()
            peer.kill()


WAITING = """
import asyncio, logging, sys, trio, trio_gossip

logging.basicConfig(stream=sys.stdout)
options = dict(bind="127.0.0.1:0", join=[sys.argv[2]], start_timeout=None, stream_timeout=3600)

async def main():
    async with trio_gossip.open_member("a", **options):
        print("began")

try:
    if sys.argv[1] == "trio":
        trio.run(main)
    elif sys.argv[1] == "asyncio":
        asyncio.run(main())
    else:
        with trio_gossip.start_member("a", **options):
            print("began")
finally:
    print("cleaned up")
"""


@pytest.mark.long
@pytest.mark.skipif(sys.platform == "win32", reason="needs POSIX signals")
@pytest.mark.parametrize(
    "sent", first_in_ci(1, [signal.SIGTERM, signal.SIGINT]), ids=lambda sent: sent.name
)
@pytest.mark.parametrize("style", first_in_ci(1, ["trio", "asyncio", "threads"]))
def test_a_signal_ends_the_wait(style, sent):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        seed = f"127.0.0.1:{silent.getsockname()[1]}"
        with subprocess.Popen(
            [sys.executable, "-uc", WAITING, style, seed],
            stdout=subprocess.PIPE,
            text=True,
            env=environment(),
        ) as process:
            try:
                assert any("no seed has responded yet" in line for line in process.stdout)
                process.send_signal(sent)
                assert process.wait(PATIENCE) == -sent
            finally:
                process.kill()
            output = process.stdout.read()
    assert "cleaned up" in output
    assert "began" not in output


NESTED = """
import signal, trio, trio_gossip

async def main():
    (seed,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    join = [f"127.0.0.1:{seed.socket.getsockname()[1]}"]
    async with trio_gossip.open_member("outer", "127.0.0.1:0") as outer:

        @outer.answers("work")
        async def work(_):
            async with seed, await seed.accept():  # the inner member is starting
                signal.raise_signal(signal.SIGTERM)
            await trio.sleep(2)  # work that outlasts that start
            print("finished", flush=True)
            return b""

        async with trio.open_nursery() as nursery:
            nursery.start_soon(outer.ask, "outer", "work", b"")
            async with trio_gossip.open_member("inner", "127.0.0.1:0", join=join):
                print("began", flush=True)

trio.run(main)
"""


@pytest.mark.long
@pytest.mark.skipif(sys.platform == "win32", reason="needs POSIX signals")
def test_no_block_begins_after_sigterm_while_another_member_finishes_its_calls():
    done = run_forked(IMPORTS, NESTED)
    assert (done.returncode, done.stdout) == (-signal.SIGTERM, "finished\n"), done.stderr
