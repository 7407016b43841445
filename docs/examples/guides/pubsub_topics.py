import asyncio
from contextlib import suppress

from trio_gossip import Gap, open_member


async def print_next(messages):
    item = await anext(messages)
    if isinstance(item, Gap):
        print(f"messages from {item.sender} may be missing: {item.reason}")
    else:
        print(f"{item.sender} on {item.topic}: {item.json()}")


async def main():
    async with open_member("a", "127.0.0.1:0") as a:
        with a.subscribe("room/7", gaps=True) as messages:
            with suppress(RuntimeError):
                async with open_member("b", "127.0.0.1:0", join=[a.local.address]) as b:
                    b.publish_json("room/7", {"text": "hello"})
                    b.publish_json("room/8", {"text": "nobody subscribes to this"})
                    b.publish_json("room/7", {"text": "anyone there?"})
                    await print_next(messages)
                    await print_next(messages)
                    raise RuntimeError("crash")  # b stops without a leave message.
            await print_next(messages)


asyncio.run(main())
