"""Two members in one process use RPC, pub/sub, shared state and a singleton job."""

import trio

from trio_gossip import open_member


async def main():
    async with (
        open_member("worker", "127.0.0.1:0", tags={"role": "worker"}) as worker,
        open_member("web", "127.0.0.1:0", join=[worker.local.address]) as web,
    ):
        print("members:", sorted(member.name for member in web.members()))

        # RPC: call the least busy member that has a tag.
        @worker.answers_json("add")
        async def add(numbers):
            return sum(numbers)

        print("sum:", await web.ask_any_json("role=worker", "add", [1, 2, 3], timeout=5))

        # Pub/sub: every subscriber gets each publisher's messages in order.
        with worker.subscribe("orders") as messages:
            web.publish_json("orders", {"item": "tea"})
            message = await anext(messages)
            print("order:", message.json(), "from", message.sender)

        # Shared state: any member writes, and every member reads its own copy.
        with worker.shared.changes("price/") as changes:
            web.shared.set_json("price/tea", 3.5)
            await anext(changes)
            print("price:", worker.shared.get_json("price/tea"))

        # A singleton job: of all the members that add it, one runs the function.
        async def write_report():
            worker.shared.set_text("report", "written")
            with worker.subscribe("orders") as orders:
                async for _ in orders:  # a singleton runs until it is cancelled
                    worker.shared.set_text("report", "updated")

        with web.shared.changes("report") as changes:
            worker.add_singleton("report", write_report, tag="role=worker")
            await anext(changes)
            print("report:", web.shared.get_text("report"))


trio.run(main)  # or asyncio.run(main())
