import asyncio
from contextlib import suppress

from trio_gossip import MemberFailed, MemberJoined, MemberLeft, MemberUpdated, open_member


async def print_next_change(events):
    async for event in events:
        match event:
            case MemberJoined(member):
                print(member.name, "joined with", member.tags)
            case MemberUpdated(member):
                print(member.name, "changed its tags to", member.tags)
            case MemberLeft(member):
                print(member.name, "left")
            case MemberFailed(member):
                print(member.name, "failed")
            case _:
                continue
        return


async def main():
    async with open_member("web", "127.0.0.1:0") as web:
        options = {"join": [web.local.address], "tags": {"role": "worker"}}
        with web.events() as events:
            async with open_member("worker-1", "127.0.0.1:0", **options) as worker:
                await print_next_change(events)
                print("workers:", [member.name for member in web.members(tag="role=worker")])

                worker.update_tags({"zone": "a"})
                await print_next_change(events)
            await print_next_change(events)

            with suppress(RuntimeError):
                async with open_member("worker-2", "127.0.0.1:0", **options):
                    await print_next_change(events)
                    raise RuntimeError("crash")  # The member stops without a leave message.
            await print_next_change(events)


asyncio.run(main())  # or trio.run(main)
