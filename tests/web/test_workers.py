"""Processes that share an HTTP address are all scraped through it."""

import signal
import struct
import subprocess
import sys
from contextlib import AsyncExitStack
from subprocess import PIPE

import pytest
import trio
from prometheus_client.parser import text_string_to_metric_families

from tests.kernel import needs_ipv6
from tests.web.workers import TOKEN, _settings, attach, request_of, scrape, wait_for, worker  # noqa: F401 - _settings is a fixture
from trio_gossip.web import _serve, _workers
from trio_gossip.web._exposition import merge
from trio_gossip.web._workers import Identity

pytestmark = pytest.mark.sockets


@pytest.mark.long
async def test_one_scrape_has_every_worker_until_it_stops(caplog):
    async with worker("a") as http, worker("b", http):
        async with worker("c", http):
            await wait_for(http, {"a": 1, "b": 1, "c": 1})
            assert await scrape(http, "ready") == {"a": 1, "b": 1, "c": 1}
        await wait_for(http, {"a": 1, "b": 1})
    assert not [each for each in caplog.records if each.levelname == "WARNING"]


@pytest.mark.long
async def test_the_others_regroup_when_the_serving_worker_stops(nursery):
    async def first(task_status):
        with trio.CancelScope() as scope:
            async with worker("a") as http:
                task_status.started((http, scope))
                await trio.sleep_forever()

    http, scope = await nursery.start(first)
    async with worker("b", http), worker("c", http):
        await wait_for(http, {"a": 1, "b": 1, "c": 1})
        scope.cancel()
        await wait_for(http, {"b": 1, "c": 1})


SERVING = """
import sys
from trio_gossip import start_member
from trio_gossip.web import _serve, _workers

_workers.HEARTBEAT_SECONDS = 0.05
_serve.logger.info = lambda text, address: print(address, flush=True)
with start_member("a", "127.0.0.1:0", http=sys.argv[1]):
    sys.stdin.read()
"""


@pytest.fixture(params=["127.0.0.1", pytest.param("[::1]", marks=needs_ipv6)])
def serving(request):
    """Run member ``a`` in a process of its own; yield the process and its HTTP address."""
    command = [sys.executable, "-c", SERVING, f"{request.param}:0"]
    with subprocess.Popen(command, stdin=PIPE, stdout=PIPE, text=True) as process:
        try:
            yield process, process.stdout.readline().split("/")[2]
        finally:
            process.kill()


@pytest.mark.long
async def test_the_others_are_scraped_while_the_serving_process_is_frozen(
    serving, monkeypatch, caplog
):
    monkeypatch.setattr(_workers, "SILENCE_SECONDS", 1)
    monkeypatch.setattr(_workers, "HEARTBEAT_SECONDS", 0.05)
    monkeypatch.setattr(_serve, "BIND_RETRY_SECONDS", 0.5)
    process, http = serving
    async with worker("b", http), worker("c", http):
        for last in (signal.SIGCONT, signal.SIGKILL):
            await wait_for(http, {"a": 1, "b": 1, "c": 1})
            process.send_signal(signal.SIGSTOP)
            await wait_for(http, {"b": 1, "c": 1})
            with trio.fail_after(60):  # no scrape goes to the frozen process
                for _ in range(10):
                    assert "a" not in await scrape(http)
            process.send_signal(last)
        process.wait()
        await wait_for(http, {"b": 1, "c": 1})
    assert f"the process that serves {http} hangs" in caplog.text


@pytest.mark.long
async def test_a_worker_that_hangs_is_reported_and_gets_only_one_request(monkeypatch):
    async with worker("a") as http, AsyncExitStack() as stack:
        stream, _ = await attach(stack, http)
        with monkeypatch.context() as patch:
            patch.setattr(_workers, "SCRAPE_SECONDS", 0.01)
            for _ in range(3):
                assert await scrape(http) == {"a": 1, "other": 0}
        flags = _workers.Report.METRICS.value | _workers._IS_DEPUTY
        assert await stream.receive_some() == bytes([flags])
        await stream.aclose()
        await wait_for(http, {"a": 1})


@pytest.mark.long
@pytest.mark.parametrize("size", [_workers.METRICS_BYTES_MAX + 1, 5])
async def test_a_reply_that_is_too_large_or_cut_short_ends_only_that_worker(size, nursery):
    async def reply():
        await stream.receive_some()
        await stream.send_all(struct.pack("!I", size))
        if size == 5:
            await stream.aclose()

    async with worker("a") as http, AsyncExitStack() as stack:
        stream, _ = await attach(stack, http)
        nursery.start_soon(reply)
        assert await scrape(http) == {"a": 1, "other": 0}
        await wait_for(http, {"a": 1})


@pytest.mark.parametrize(
    "wrong",
    [
        {"token": "another"},
        {"name": "a"},
        {"name": "first"},
        {"name": "\ud800"},
        {"claim": b"[1, 2, 3]"},
        {"claim": b"[" * 5000},
    ],
    ids=["token", "own name", "taken name", "surrogate", "numbers", "nested"],
)
async def test_a_wrong_request_to_attach_is_refused(wrong):
    async with worker("a") as http, AsyncExitStack() as stack:
        assert (await attach(stack, http, "first"))[1] == 200
        assert (await attach(stack, http, **wrong))[1] == 401


@pytest.mark.long
@pytest.mark.parametrize("render", [lambda _: bytes(_workers.METRICS_BYTES_MAX + 1), len])
async def test_a_worker_without_usable_metrics_keeps_running(render, monkeypatch, caplog):
    monkeypatch.setattr(_serve, "render", render)  # len raises, since a cluster has no length
    async with worker("a") as http, worker("b", http):
        await wait_for(http, {"a": 1, "b": 0})
        assert await scrape(http) == {"a": 1, "b": 0}
    assert caplog.text.count("left out of the scrape") == 1


async def test_the_number_of_workers_is_limited(monkeypatch):
    monkeypatch.setattr(_workers, "WORKERS_MAX", 2)
    async with worker("a") as http, AsyncExitStack() as stack:
        assert [(await attach(stack, http, name))[1] for name in "bcd"] == [200, 200, 401]


async def test_another_program_on_the_address_gets_neither_token_nor_metrics(monkeypatch):
    monkeypatch.setattr(_serve, "BIND_RETRY_SECONDS", 60)
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with (
        listener,
        worker("a", f"127.0.0.1:{listener.socket.getsockname()[1]}"),
        await listener.accept() as stream,
    ):
        assert TOKEN.encode() not in await stream.receive_some()
        await stream.send_all(b"HTTP/1.1 200 OK\r\nProof: %b\r\n\r\n" % (b"0" * 64))
        assert await stream.receive_some() == b""


def test_names_stay_text_in_the_merged_metrics():
    name = 'a"} 1\n# HELP x \\'
    (family,) = text_string_to_metric_families(merge({Identity(name, name): b""}).decode())
    assert [each.labels for each in family.samples] == [{"cluster": name, "member": name}]
