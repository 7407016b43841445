"""Expiring keys beside the manual's bare engine, which holds none, on real sockets."""

import asyncio

import pytest
from asyncio_driver import open_driver

from trio_gossip import Address, Config, open_member

LARGEST = bytes(1024 * 1024)


@pytest.mark.long
def test_a_bare_engine_neither_limits_the_values_nor_causes_a_warning(caplog):
    async def write_beside_a_bare_engine():
        async with (
            open_member("a", "127.0.0.1:0", plain=True) as a,
            open_member("b", "127.0.0.1:0", join=[str(a.local.address)], plain=True) as b,
            open_driver(Config.lan(name="bare"), Address("127.0.0.1", 0)) as bare,
        ):
            await bare.command(bare.engine.join, a.local.address)
            for name in ("b", "bare"):
                await a.wait_member(name)
            keys = a.expiring("keys", ttl=60)
            keys.set("k", LARGEST)
            assert await keys.flush() == ()
            assert b.expiring("keys", ttl=60).get("k") == LARGEST
            a.shared.set("k", b"v")
            await a.confirm()
            assert b.shared.get("k") == b"v"
            assert "'bare'" not in caplog.text

    asyncio.run(asyncio.wait_for(write_beside_a_bare_engine(), 60))
