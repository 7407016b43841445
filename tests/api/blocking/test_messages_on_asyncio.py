"""Application messages in asyncio programs."""

import asyncio
import threading

import pytest

from tests.testing.kit.on_asyncio import on_asyncio
from trio_gossip import BroadcastRateError, Lagged, open_member

SOON = 30


@pytest.mark.sockets
def test_a_broadcast_does_not_block_the_event_loop():
    async def main():
        release, results = threading.Event(), []
        async with open_member("a", "127.0.0.1:0", broadcast_rate=1, broadcast_burst=200) as a:
            a._thread.soon(lambda: results.append(release.wait(SOON)))
            try:
                for _ in range(3):
                    a.broadcast(bytes(60_000))  # 60 tokens
                with pytest.raises(BroadcastRateError):
                    a.broadcast(bytes(60_000))
            finally:
                release.set()
            assert a.statistics().engine.counters["broadcast_refused"] == 1
        assert results == [True]

    asyncio.run(main())


@on_asyncio
async def test_a_subscription_that_no_task_reads_does_not_block_the_others(network):
    async with network.clusters("a", "b") as (a, b):
        with b.events(limit=1) as stalled, b.events(limit=1) as quick:
            async with asyncio.timeout(6):
                for payload in [b"0", b"1", b"2", b"3"]:
                    await a.send_reliable("b", payload)
                    assert (await anext(quick)).payload == payload
            assert [(await anext(stalled)).payload, await anext(stalled)] == [b"0", Lagged(3)]
