import asyncio
from contextlib import suppress
from dataclasses import dataclass

from trio_gossip import Gap, Topic, open_member


@dataclass
class Line:
    text: str


CHAT = Topic("room/{room}", Line)


async def print_next(messages):
    item = await anext(messages)
    if isinstance(item, Gap):
        print(f"messages from {item.sender} may be missing: {item.reason}")
    else:
        print(f"{item.sender} on {item.topic}: {item.value}")


async def main():
    async with open_member("a", "127.0.0.1:0") as a:
        with a.subscribe(CHAT.of(room=7), gaps=True) as messages:
            with suppress(RuntimeError):
                async with open_member("b", "127.0.0.1:0", join=[a.local.address]) as b:
                    b.publish(CHAT.of(room=8), Line("nobody subscribes"))
                    b.publish(CHAT.of(room=7), Line("hello"))
                    await print_next(messages)
                    raise RuntimeError("crash")  # b stops without a leave message.
            await print_next(messages)


asyncio.run(main())  # or trio.run(main)
