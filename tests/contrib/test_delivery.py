"""Which senders wait for delivery, and what a process that ends abruptly leaves behind."""

import asyncio
import logging
import os
import subprocess
import sys
import threading
from contextlib import closing
from itertools import count
from pathlib import Path
from queue import Queue
from types import SimpleNamespace

import pytest

pytest.importorskip("channels")
pytest.importorskip("socketio")

import socketio
from asgiref.sync import async_to_sync, sync_to_async

from trio_gossip import BlockingCluster, MemberFailed
from trio_gossip.contrib import _link
from trio_gossip.contrib.channels import GossipChannelLayer
from trio_gossip.contrib.socketio import GossipManager

pytestmark = [pytest.mark.sockets, pytest.mark.long]


def run(seed, *arguments):
    path = os.pathsep.join([str(Path(__file__).parent), *sys.path])
    environment = os.environ | {"SEED": str(seed.local.address), "PYTHONPATH": path}
    subprocess.run([sys.executable, *arguments], env=environment, check=True, timeout=120)


def listening(start_worker, side, options):
    worker = start_worker(side, **options)
    consumer = worker.run("connect")
    worker.run("add", "g", consumer)
    return worker, consumer


def test_jobs_that_end_with_os_exit_lose_nothing(seed, options, start_worker):
    listeners = [listening(start_worker, side, options) for side in ("channels", "socketio")]
    run(seed, "-m", "jobs", "10")
    for (worker, consumer), numbers in zip(
        listeners, [(0, 1, 5, 6), (2, 3, 4, 7, 8, 9)], strict=True
    ):
        worker.run("meet", 3)
        for number in numbers:
            worker.run("wait", consumer, number)
        assert worker.run("counters") == {}


def test_jobs_of_rq_lose_nothing(seed, options, start_worker, redis_url):
    rq = pytest.importorskip("rq")
    from redis import Redis

    worker, channel = listening(start_worker, "channels", options)
    with Redis.from_url(redis_url) as redis, seed.within(60).events() as events:
        for number in range(3):
            rq.Queue(connection=redis).enqueue("jobs.group_send", number)
        run(seed, "-m", "rq.cli", "worker", "--burst", "--url", redis_url)
        for number in range(3):
            next(each for each in events if isinstance(each, MemberFailed))
            worker.run("wait", channel, number)
    worker.run("meet", 2)
    assert worker.run("counters") == {}


@pytest.fixture
def layer():
    layer = GossipChannelLayer(bind="127.0.0.1:0", leave_linger=0)
    yield layer
    asyncio.run(layer.close())


def test_servers_do_not_wait_and_missing_confirmations_are_counted(layer, monkeypatch, caplog):
    monkeypatch.setattr(BlockingCluster, "flush_topics", lambda _: ("stalled",))

    async def serve():
        await layer.group_send("g", {})
        await sync_to_async(async_to_sync(layer.group_send).__call__)("g", {})
        assert layer.counters == {}

    asyncio.run(serve())
    assert layer.counters == {"unconfirmed": 1}
    assert "stalled did not confirm" in caplog.text
    with closing(GossipManager(bind="127.0.0.1:0")) as manager:
        server = socketio.Server(async_mode="threading", client_manager=manager)
        server.emit("from a job")
        manager.initialize()
        server.emit("from a server")
        assert manager.counters == {"unconfirmed": 1}
        manager._server_pid += 1  # as in a forked child
        server.emit("from a job of a server")
        assert manager.counters == {"unconfirmed": 2}


def test_a_log_handler_that_sends_gets_the_warning_about_its_own_message(layer, monkeypatch):
    monkeypatch.setattr(BlockingCluster, "flush_topics", lambda _: ("stalled",))
    logger, handled = logging.getLogger("trio_gossip.contrib"), Queue()

    class Sending(logging.Handler):
        def emit(self, record):
            async_to_sync(layer.group_send)("log", {})
            handled.put(record.getMessage())

    asyncio.run(layer.start())
    monkeypatch.setattr(logger, "handlers", [Sending()])
    threading.Thread(target=logger.error, args=["first"], daemon=True).start()
    assert handled.get(timeout=10) == "first"
    assert "stalled did not confirm" in handled.get(timeout=10)


def test_a_job_that_never_closes_its_loop_waits_each_time_that_it_has_sent(layer, monkeypatch):
    monkeypatch.setattr(BlockingCluster, "flush_topics", lambda _: ("stalled",))
    with closing(asyncio.new_event_loop()) as loop:
        for number in (1, 2):
            loop.run_until_complete(layer.group_send("g", {}))
            loop.run_until_complete(asyncio.sleep(0))
            assert layer.counters == {"unconfirmed": number}
    assert layer.counters == {"unconfirmed": 2}


@pytest.mark.parametrize(("pause", "waits"), [(0, 3), (1, 0)])
def test_only_a_burst_that_would_overrun_the_log_waits(layer, monkeypatch, pause, waits):
    monkeypatch.setattr(BlockingCluster, "flush_topics", lambda _: ("stalled",))
    monkeypatch.setattr(_link, "time", SimpleNamespace(monotonic=count(0, pause).__next__))
    text = "x" * (_link.WINDOW_BYTES // 8)

    async def serve():
        for _ in range(25):
            await layer.group_send("g", {"text": text})
        assert layer.counters["unconfirmed"] == waits

    asyncio.run(serve())
    with closing(GossipManager(bind="127.0.0.1:0", leave_linger=0)) as manager:
        server = socketio.Server(async_mode="threading", client_manager=manager)
        manager.initialize()
        for _ in range(25):
            server.emit("e", text)
        assert manager.counters["unconfirmed"] == waits
