"""A call of ``replicate`` that its caller gives up after it has ended in the member's thread."""

import asyncio
from concurrent.futures import Future

import pytest

from tests.runtime.replicas.deployment import Process, deploy, replica_warnings
from trio_gossip import open_member, start_member
from trio_gossip._api.blocking.bridge import PendingCall, ThreadBridge

pytestmark = pytest.mark.long


def hold_result(monkeypatch, on_end=lambda: None):
    """Keep the result of the next call from its caller until that cancels the call."""
    start = ThreadBridge.start

    def start_once(thread, function):
        monkeypatch.setattr(ThreadBridge, "start", start)
        call = start(thread, function)
        call.future.add_done_callback(lambda _: on_end())
        held = Future()
        return PendingCall(held, lambda: held.set_result(call.future.result(60)))

    monkeypatch.setattr(ThreadBridge, "start", start_once)


async def time_out_late(process, monkeypatch):
    loop = asyncio.get_running_loop()
    limit = asyncio.timeout(None)
    hold_result(monkeypatch, lambda: loop.call_soon_threadsafe(limit.reschedule, 0))
    with pytest.raises(TimeoutError):
        async with limit:
            await process.replicate()


def test_the_call_can_be_repeated_at_once(monkeypatch):
    async def main():
        a = Process("a")
        async with open_member("a", bind="127.0.0.1:0") as a.cluster:
            await time_out_late(a, monkeypatch)
            assert (await a.replicate()).is_loaded

    asyncio.run(main())


def test_the_drain_ignores_the_replica(monkeypatch, caplog):
    async def main():
        a = Process("a")
        async with open_member("a", bind="127.0.0.1:0") as a.cluster:
            await time_out_late(a, monkeypatch)
            await a.replicate("other")  # a drain that owes nothing flushes nothing

    asyncio.run(main())
    assert replica_warnings(caplog) == []


def test_a_thread_that_times_out_late_gets_a_working_replica(monkeypatch):
    a = Process("a")
    with start_member("a", bind="127.0.0.1:0") as cluster:
        hold_result(monkeypatch)
        replica = cluster.within(0).replicate("words", snapshot=a.snapshot, merge=a.merge)
        cluster.wait_member("a")  # the member's thread has done all that was scheduled before
        assert replica.is_loaded


async def test_a_hand_over_between_the_loading_and_the_cancellation_is_reported(
    gossip_network, caplog
):
    async with deploy(gossip_network) as site:
        a, b = await site.holders("a", "b")
        await site.terminate(a)
        b.replica._replicator.abandon()
        assert "the writes of a may be lost" in caplog.text
