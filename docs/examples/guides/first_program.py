import asyncio

from trio_gossip import open_member


async def main():
    async with (
        open_member("a", "127.0.0.1:0") as a,
        open_member("b", "127.0.0.1:0", join=[a.local.address]) as b,
    ):

        @a.answers_json("add")
        async def add(numbers):
            return sum(numbers)

        print(await b.ask_json("a", "add", [1, 2], timeout=5))


asyncio.run(main())  # or trio.run(main)
