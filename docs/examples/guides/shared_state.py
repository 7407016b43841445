import asyncio

from trio_gossip import SharedValue, open_member

QUOTA = SharedValue("quota/{customer}", int, default=10)


async def main():
    async with (
        open_member("a", "127.0.0.1:0") as a,
        open_member("b", "127.0.0.1:0", join=[a.local.address]) as b,
    ):
        # Shared state: any member can write or delete any key.
        acme = QUOTA.of(customer="acme")
        with b.shared.changes(QUOTA) as changes:
            a.shared.set(acme, 50)
            change = await anext(changes)
            print(change.owner, "set", change.key, "to", change.value)
        b.shared.delete(acme)
        print("default:", b.shared.get(acme))

        # Per-member state: only a can write this "load", and b has its own.
        a.state.set_json("load", 0.7)
        with b.state.changes("load") as changes:
            await anext(changes)  # Wait until the write has reached b.
        print("load of a:", b.state.get_json("load", "a"))
        print("load of b:", b.state.get_json("load"))


asyncio.run(main())  # or trio.run(main)
