"""Cache invalidation on a simulated network: run ``pytest`` in this directory."""

import asyncio

import pytest
from cache import follow_invalidations, invalidate

from trio_gossip import open_member


@pytest.mark.asyncio
async def test_a_key_is_dropped_everywhere_and_a_gap_clears_the_cache(gossip_network):
    clusters, caches = {}, {name: {} for name in "abc"}

    async def main(name):
        async with open_member(name, join=["a", "b"]) as clusters[name]:
            await follow_invalidations(clusters[name], caches[name])

    async with gossip_network.programs(main, *caches):
        await gossip_network.wait_agreed()
        for cache in caches.values():
            cache.update(tea=3, coffee=4)
        invalidate(clusters["a"], caches["a"], "tea")
        await asyncio.sleep(1)
        assert list(caches.values()) == [{"coffee": 4}] * 3

        await gossip_network.terminate("c")
        await asyncio.sleep(15)
        assert caches["b"] == {"coffee": 4}  # a graceful shutdown is no gap

        await gossip_network.crash("a")
        await asyncio.sleep(15)
        assert caches["b"] == {}
