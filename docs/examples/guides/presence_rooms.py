import asyncio

from trio_gossip import open_member


async def print_next_list(lists):
    people = await anext(lists)
    print([f"{entry.who} at {entry.member}" for entry in people])


async def main():
    async with (
        open_member("web-1", "127.0.0.1:0") as web_1,
        open_member("web-2", "127.0.0.1:0", join=[web_1.local.address]) as web_2,
    ):
        with web_1.presence.enter("lobby", "ann"), web_1.presence.changes("lobby") as lists:
            await print_next_list(lists)

            with web_2.presence.enter("lobby", "bob"):  # Bob connects to the other server.
                await print_next_list(lists)
            await print_next_list(lists)  # Bob has disconnected.

            with web_2.presence.enter("lobby", "eve"):
                await print_next_list(lists)
                await web_2.leave()  # Eve's server goes away while she is connected.
                await print_next_list(lists)


asyncio.run(main())  # or trio.run(main)
