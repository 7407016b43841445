"""``confirm`` from threads and from asyncio, on real sockets."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

from trio_gossip import open_member, start_member

pytestmark = [pytest.mark.sockets, pytest.mark.long]


def write(member, key):
    member.shared.set("hot", key.encode())
    member.shared.set(key, b"v")
    member.state.set(key, b"v")
    member.expiring("keys", ttl=60).set(key, b"v")


def read(member, key):
    expiring = member.expiring("keys", ttl=60)
    return [member.shared.get(key), member.state.get(key, "a"), expiring.get(key)]


def test_each_thread_has_its_own_writes_confirmed():
    with (
        start_member("a", "127.0.0.1:0") as a,
        start_member("b", "127.0.0.1:0", join=[str(a.local.address)]) as b,
        ThreadPoolExecutor(6) as pool,
    ):
        a.wait_member("b")

        def confirm(number):
            write(a, f"key-{number}")
            a.confirm()
            return read(b, f"key-{number}")

        assert list(pool.map(confirm, range(60))) == [[b"v"] * 3] * 60


def test_each_asyncio_task_has_its_own_writes_confirmed():
    async def main():
        async with (
            open_member("a", "127.0.0.1:0") as a,
            open_member("b", "127.0.0.1:0", join=[str(a.local.address)]) as b,
        ):
            await a.wait_member("b")

            async def confirm(number):
                write(a, f"key-{number}")
                await a.confirm()
                return read(b, f"key-{number}")

            return await asyncio.gather(*map(confirm, range(20)))

    assert asyncio.run(main()) == [[b"v"] * 3] * 20
