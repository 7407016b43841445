"""A program that runs its loop again inside a task, as synchronous wrappers in notebooks do."""

import asyncio
import os
from functools import partial

import nest_asyncio2

from trio_gossip import open_member


def fail(_, context):
    print(context, flush=True)
    os._exit(1)


async def main():
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(fail)
    member = partial(open_member, bind="127.0.0.1:0", leave_linger=0)
    async with member("a") as a, member("b", join=[a.local.address]) as b:
        messages = b.subscribe("room")

        @a.answers("echo")
        async def echo(question):
            return question.payload

        async def receive():
            loop.call_soon(b.publish, "room", b"message")
            return (await anext(messages)).payload

        async def nest(wait, depth):
            print((await wait()).decode())
            if depth:
                asyncio.run(nest(wait, depth - 1))

        await nest(receive, 2)
        await nest(partial(b.ask, "a", "echo", b"response"), 2)


if __name__ == "__main__":
    nest_asyncio2.apply()
    asyncio.run(main())
