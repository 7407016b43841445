import asyncio

from trio_gossip import open_member


def migrate():  # A plain function runs in a thread, so it may block.
    print("migrating")


async def start_worker(cluster):
    await cluster.run_once("migration-7", migrate, attempts=3)
    print("serving")


async def main():
    async with (
        open_member("a", "127.0.0.1:0", env=True) as a,  # reads TRIO_GOSSIP_STORE
        open_member("b", "127.0.0.1:0", join=[a.local.address]) as b,
    ):
        await asyncio.gather(start_worker(a), start_worker(b))


asyncio.run(main())
