"""Runtime tests that need real sockets and real time.

They cover file descriptors, host names, pauses, and how peers detect the end of a real process.
"""

import gc
import importlib
import json
import logging
import os
import signal
import socket
import subprocess
import sys
import warnings
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path

import pytest
import trio

from tests.cli.certificate_files import write_member
from tests.cli.processes import agent, run_to_end
from tests.runtime.life import AtStep
from tests.runtime.world import names_of, next_of
from tests.tiers import first_in_ci
from trio_gossip import (
    Config,
    JoinError,
    MemberFailed,
    MemberUpdated,
    MessageReceived,
    open_cluster,
)
from trio_gossip._control.wire import tree_from
from trio_gossip._model.addresses import parse_address
from trio_gossip._model.failures import Evidence
from trio_gossip.cli.control.client import ask
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import LineOpen
from trio_gossip.engine._detector.lifelines import HOLDERS_MAX
from trio_gossip_transports import open_socket_transport

pytestmark = pytest.mark.sockets

HOST = "127.0.0.1"
ROOT = Path(__file__).parents[2]
PATIENCE = 60.0
"""Timeout in real seconds, after which a wait fails the test."""


@asynccontextmanager
async def member(name, port=0, preset=Config.local, **changes):
    """Run a member on loopback, with a short leave because these tests wait in real time."""
    # The local profile gives a join one second, which a pause of the machine can use up.
    settings = {"name": name, "leave_linger": 0.01, "stream_timeout": 10.0, "seed": 1}
    config = preset(**(settings | changes))
    async with (
        await open_socket_transport(HOST, port) as transport,
        open_cluster(config, transport) as cluster,
    ):
        yield cluster


def descriptors():
    """Return a sorted description of this process's open file descriptors."""
    gc.collect()
    return sorted(
        os.readlink(f"/proc/self/fd/{number}").split(":")[0]
        for number in os.listdir("/proc/self/fd")
        if Path(f"/proc/self/fd/{number}").exists()
    )


async def test_two_members_join_exchange_messages_and_leave():
    with trio.fail_after(PATIENCE):
        async with member("a") as a:
            async with member("b") as b:
                [result] = await b.join([str(a.local.address)])
                assert result.members == 1
                await a.wait_member("b")
                assert names_of(a) == names_of(b) == ["a", "b"]
                with a.events() as events:
                    payload = os.urandom(3_000_000)
                    await b.send_reliable("a", payload)
                    assert (await next_of(events, MessageReceived)).payload == payload
                    b.send("a", b"datagram")
                    assert (await next_of(events, MessageReceived)).payload == b"datagram"
                    b.broadcast(b"to all")
                    assert (await next_of(events, MessageReceived)).payload == b"to all"
                assert 0 < await b.ping("a") < PATIENCE
            assert a.member("b").state == "left"


async def test_a_host_name_is_accepted_as_a_seed():
    with trio.fail_after(PATIENCE):
        async with member("a") as a, member("b") as b:
            # The name may also resolve to ::1, where nothing listens. Every address is tried.
            [result] = await b.join([f"localhost:{a.local.address.port}"])
            assert result.address == a.local.address


async def test_joining_a_closed_port_reports_a_refused_connection():
    with trio.fail_after(PATIENCE):
        async with await open_socket_transport(HOST, 0) as gone:
            address = gone.local_address
        async with member("a") as a:
            with pytest.raises(JoinError) as caught:
                await a.join([str(address)])
            assert str(caught.value.exceptions[0]) == f"{address}: refused"


async def test_a_restarted_member_can_reuse_its_port_immediately():
    with trio.fail_after(PATIENCE):
        async with member("a") as a:
            port = 0
            for _ in range(3):
                with trio.CancelScope() as scope:
                    async with member("b", port) as b:
                        await b.join([str(a.local.address)])
                        await a.wait_member("b")
                        port = b.local.address.port
                        scope.cancel()  # no leave message
            assert a.member("b") is not None


def run_cancelled_at(step):
    """Run two members on sockets, cancel one at ``step``, and return the number of steps."""
    instrument = AtStep(step)

    async def main():
        async with member("b", leave_timeout=0.02) as b:  # b sends its leave message to the dead a
            with b.events(), trio.CancelScope() as scope:
                instrument.action = scope.cancel
                async with member("a", leave_timeout=0.02) as a:
                    await a.join([str(b.local.address)])
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(a.send_reliable, "b", bytes(3_000_000))
                        nursery.start_soon(a.ping, "b")
            instrument.action = None

    trio.run(main, instruments=[instrument])
    return instrument.steps


@pytest.mark.long
@pytest.mark.parametrize("part", range(2))
def test_a_run_cancelled_at_any_step_leaks_no_file_descriptor(part):
    before = descriptors()
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        step = part + 1
        while run_cancelled_at(step) >= step:
            step += 2 if step < 60 else 7
        assert step > 60
        gc.collect()
    assert descriptors() == before


@pytest.mark.long
async def test_spoofed_lifelines_are_limited_and_cause_no_false_failure():
    """Impostors look like members on the same host, but their lifelines must have no effect."""
    async with AsyncExitStack() as stack:
        stack.enter_context(trio.fail_after(PATIENCE))
        clusters = []
        for name in "abc":
            cluster = await stack.enter_async_context(member(name, preset=Config.lan))
            if clusters:
                await cluster.join([str(clusters[0].local.address)])
            clusters.append(cluster)
        for cluster in clusters:
            await cluster.wait_member("c")
        await wait_local_lifelines(clusters)
        seen = [stack.enter_context(cluster.events()) for cluster in clusters]

        await spoof_lifelines(clusters, keep_open=False)
        kept = await spoof_lifelines(clusters, keep_open=True)
        for cluster in clusters:
            assert cluster.statistics().engine.lifelines <= 2 + HOLDERS_MAX
        for stream in kept:
            await stream.aclose()
        await wait_local_lifelines(clusters)

        for cluster, events in zip(clusters, seen, strict=True):
            assert cluster.statistics().engine.counters["quick_looks"]
            cluster.update_meta(b"the last event")
            async for event in events:
                assert not isinstance(event, MemberFailed)
                if isinstance(event, MemberUpdated) and event.member.name == cluster.local.name:
                    break


async def wait_local_lifelines(clusters):
    """Wait until three members in this process have established their lifelines."""
    for cluster in clusters:
        while cluster.statistics().engine.lifelines < 4:
            await trio.sleep(0.05)


async def spoof_lifelines(clusters, *, keep_open):
    """Open many lifelines under other members' names, and return those that stay open."""
    kept = []
    for _ in range(30):
        for target in clusters:
            for source in clusters:
                if source is target:
                    continue
                address = target.local.address
                stream = await trio.open_tcp_stream(address.host, address.port)
                frame = LineOpen(source.local.name, target.local.name)
                await stream.send_all(NativeCodec().encode_frame(frame))
                assert await stream.receive_some()
                if keep_open:
                    kept.append(stream)
                else:
                    await stream.aclose()
    return kept


# -- real processes --------------------------------------------------------------------------------


async def start_child(nursery, program, *arguments):
    """Run a program in a child process, without checking its exit code."""
    command = [sys.executable, "-c", program, *arguments]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "check": False}
    path = os.pathsep.join(sys.path)
    start = partial(trio.run_process, command, **pipes, env=os.environ | {"PYTHONPATH": path})
    return await nursery.start(start)


async def line_of(process, prefix):
    """Read the child's output until a complete line starts with ``prefix``; return it."""
    data = b""
    while True:
        chunk = await process.stdout.receive_some()
        assert chunk, f"the child closed its output after {data!r}"
        data += chunk
        for line in data.decode().splitlines(keepends=True):
            if line.endswith("\n") and line.startswith(prefix):
                return line


PAUSED_CHILD = """
import faulthandler, logging, signal, sys, trio
from trio_gossip import Config, open_cluster
from trio_gossip_transports import open_socket_transport

logging.basicConfig(level=logging.DEBUG, format="child %(asctime)s %(name)s %(message)s")

async def main():
    async with await open_socket_transport("127.0.0.1", 0) as transport:
        async with open_cluster(Config.local(name="child"), transport) as cluster:
            def report(*_):
                state = cluster.members(), cluster.explain("a"), cluster.statistics()
                print("child:", *state, sep="\\n", file=sys.stderr, flush=True)

            signal.signal(signal.SIGUSR1, report)
            faulthandler.register(signal.SIGUSR1, chain=True)  # works even if Python is stuck
            await cluster.join([sys.argv[1]])
            print("joined", flush=True)
            await trio.to_thread.run_sync(sys.stdin.readline)
            print("explain", repr(cluster.explain("a")), flush=True)

trio.run(main)
"""


@asynccontextmanager
async def reporting_on_failure(cluster, process, caplog):
    """Print the state of a member and of its ``PAUSED_CHILD`` process if the block fails.

    The deadline is here because one around the nursery would end the child before it can report.
    """
    try:
        with trio.fail_after(PATIENCE):
            yield
    except Exception:
        timed = logging.Formatter("a %(asctime)s %(name)s %(message)s")
        print(*map(timed.format, caplog.records), sep="\n")
        print("a:", cluster.members(), cluster.explain("child"), cluster.statistics(), sep="\n")
        print(f"child {process.pid}: exit code {process.poll()}")
        for thread in Path(f"/proc/{process.pid}/task").glob("*"):  # noqa: ASYNC240 - not a disk
            for name in ("status", "wchan"):
                with suppress(OSError):
                    print(thread / name, (thread / name).read_text(), sep="\n")
        process.send_signal(signal.SIGUSR1)  # the child prints its stacks and its table
        process.send_signal(signal.SIGCONT)
        with trio.move_on_after(2):
            await process.wait()
        raise


@pytest.mark.long
async def test_a_process_resumed_after_sigstop_does_not_suspect_its_peer(caplog):
    """This needs a separate process, which pauses alone and wakes up to expired probes."""
    caplog.set_level(logging.DEBUG)
    with trio.fail_after(2 * PATIENCE):
        async with member("a") as a, trio.open_nursery() as nursery:
            process = await start_child(nursery, PAUSED_CHILD, str(a.local.address))
            async with reporting_on_failure(a, process, caplog):
                await line_of(process, "joined")
                await a.wait_member("child")
                logging.getLogger(__name__).info("SIGSTOP")
                process.send_signal(signal.SIGSTOP)
                await a.wait_member("child", state="suspect")
                logging.getLogger(__name__).info("SIGCONT")
                process.send_signal(signal.SIGCONT)
                await a.wait_member("child", state="alive")  # the child refutes
                await trio.sleep(2)  # time for two more of the child's probes
                await process.stdin.send_all(b"stop\n")
                output = await line_of(process, "explain")
            assert "suspected" not in output
            assert "joined" in output


FORKING_CHILD = """
import os, sys, trio
from trio_gossip import Config, open_cluster
from trio_gossip.web import serve_page
from trio_gossip_transports import open_socket_transport

async def main():
    async with await open_socket_transport("127.0.0.1", 0) as transport:
        async with (
            open_cluster(Config.lan(name="child"), transport) as cluster,
            serve_page(cluster, "127.0.0.1:0") as page,
        ):
            await cluster.join([sys.argv[1]])
            while cluster.statistics().engine.lifelines < 4:
                await trio.sleep(0.05)
            if not os.fork():
                os.close(1)
                os.read(0, 1)  # until whoever started us ends this
                os._exit(0)
            print(page, flush=True)
            await trio.sleep_forever()

trio.run(main)
"""


@pytest.mark.long
async def test_a_forked_child_does_not_keep_its_dead_parent_alive():
    """Inherited sockets would delay detection by 11 s, and hold the port even longer."""
    with trio.fail_after(PATIENCE):
        async with (
            member("a", preset=Config.lan) as a,
            member("b", preset=Config.lan) as b,
            trio.open_nursery() as nursery,
        ):
            await b.join([str(a.local.address)])
            process = await start_child(nursery, FORKING_CHILD, str(a.local.address))
            page = parse_address((await line_of(process, "http")).split("/")[2])
            with a.events() as events:
                process.send_signal(signal.SIGKILL)
                event = await next_of(events, MemberFailed)
            assert event.member.name == "child"
            assert event.evidence is Evidence.REFUSED
            # The ports are free, although the child of the dead process is still running.
            async with await open_socket_transport(*event.member.address):
                socket.create_server(page).close()
                await process.stdin.aclose()


def security(mode, folder, name):
    """Return an agent's options for keys and certificates in the given ``mode``."""
    if mode == "tls":
        files = write_member(folder, name)
        return ["--tls-cert", files.certificate, "--tls-key", files.key, "--tls-ca", files.ca]
    if mode == "sealed":
        ring = folder / "ring.keys"
        if not ring.exists():
            assert run_to_end("keygen", "--out", str(ring)).returncode == 0
        return ["--keyring", str(ring)]
    return ["--plain"]


async def wait_agent_lifelines(sockets):
    """Wait until each of three agents has two outgoing and two incoming lifelines."""
    for path in sockets:
        await count_lifelines(path, lambda count: count >= 4)


async def count_lifelines(path, is_right):
    """Wait until an agent's number of lifelines satisfies ``is_right``."""
    with trio.fail_after(PATIENCE):
        while True:
            response = await trio.to_thread.run_sync(ask, path, "info")
            found = tree_from(response.rows)
            if is_right(found["statistics"]["engine"]["lifelines"]):
                return
            await trio.sleep(0.05)


@asynccontextmanager
async def three_agents(folder, options_of):
    """Yield three converged agents with all their lifelines, and their control sockets."""
    sockets = [str(folder / f"{name}.sock") for name in "abc"]
    agents, seeds = [], []
    async with AsyncExitStack() as stack:
        for name, path in zip("abc", sockets, strict=True):
            options, more = options_of(name)
            starting = agent(name, *options, "--control", path, *seeds, **more)
            run, address = await stack.enter_async_context(starting)
            seeds = seeds or ["--join", address]
            for earlier in agents:
                await earlier.member_event("member_joined", name)
            agents.append(run)
        await wait_agent_lifelines(sockets)
        yield agents, sockets


@pytest.mark.long
@pytest.mark.parametrize("mode", first_in_ci(1, ["plain", "sealed", "tls"]))
async def test_sigkill_is_reported_as_a_failure_and_sigterm_as_a_leave(mode, socket_folder):
    async with three_agents(
        socket_folder, lambda name: (security(mode, socket_folder, name), {})
    ) as started:
        (a, b, c), _ = started
        c.process.kill()
        failures = [await other.member_event("member_failed", "c") for other in (a, b)]
        assert "ended" in {failure["reason"] for failure in failures}

        b.process.send_signal(signal.SIGTERM)
        assert await b.end() == 0
        await a.member_event("member_left", "b")
        a.process.send_signal(signal.SIGTERM)
        events = [json.loads(line) for line in a.lines] + await a.rest()
        kinds = [each["event"] for each in events if each.get("member", {}).get("name") == "b"]
        assert kinds == ["member_joined", "member_left"]


@pytest.mark.slow
async def test_repeatedly_dropping_all_tcp_traffic_causes_no_false_failure(
    socket_folder, monkeypatch
):
    monkeypatch.syspath_prepend(str(ROOT / "benchmarks"))
    namespaces = importlib.import_module("detection.namespaces")
    try:
        namespaces.check_namespaces()
    except namespaces.NoNamespacesError as error:
        pytest.skip(str(error))

    def options_of(name):
        host = network.hosts["abc".index(name)]
        keys = security("sealed", socket_folder, name)
        return ["--bind", f"{host.address}:0", *keys], {"prefix": host.prefix}

    with namespaces.Network(3) as network:
        async with three_agents(socket_folder, options_of) as (agents, sockets):
            for _ in range(2):
                await wait_agent_lifelines(sockets)
                network.drop(["ip protocol tcp"])
                for path in sockets:
                    await count_lifelines(path, lambda count: count < 4)
                network.drop([])
            for run in reversed(agents):
                run.process.send_signal(signal.SIGTERM)
                assert await run.end() == 0
                events = [json.loads(line) for line in run.lines] + await run.rest()
                assert "member_failed" not in {each["event"] for each in events}
