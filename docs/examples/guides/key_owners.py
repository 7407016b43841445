import asyncio

from trio_gossip import open_member

KEYS = [f"cart-{number}" for number in range(1, 7)]


def print_owners(cluster):
    print({key: cluster.owners(key)[0].name for key in KEYS})


async def main():
    async with (
        open_member("a", "127.0.0.1:0") as a,
        open_member("b", "127.0.0.1:0", join=[a.local.address]),
    ):
        async with open_member("c", "127.0.0.1:0", join=[a.local.address]):
            await a.wait_member("b")
            await a.wait_member("c")
            print_owners(a)

        await a.wait_member("c", state="left")
        print_owners(a)  # Only the keys of c have moved.


asyncio.run(main())  # or trio.run(main)
