import asyncio

from trio_gossip import MessageReceived, open_member


async def print_next_message(events):
    async for event in events:
        if isinstance(event, MessageReceived):
            print(f"{event.payload} from {event.sender} by {event.delivery}")
            return


async def main():
    async with (
        open_member("a", "127.0.0.1:0") as a,
        open_member("b", "127.0.0.1:0", join=[a.local.address]) as b,
    ):
        with a.events() as events:
            b.broadcast(b"to everyone")
            await print_next_message(events)

            b.send("a", b"best effort")
            await print_next_message(events)

            await b.send_reliable("a", b"acknowledged")
            await print_next_message(events)


asyncio.run(main())  # or trio.run(main)
