import asyncio

from trio_gossip import open_member


async def main():
    async with (
        open_member("a", "127.0.0.1:0") as a,
        open_member("b", "127.0.0.1:0", join=[a.local.address]) as b,
    ):
        # Per-member state: only a can write this "load", and b has a "load" of its own.
        a.state.set_json("load", 0.7)
        with b.state.changes("load") as changes:
            await anext(changes)  # Wait until the write has reached b.
        print("load of a:", b.state.get_json("load", "a"))
        print("load of b:", b.state.get_json("load"))

        # Shared state: any member can write or delete any key.
        with b.shared.changes("config/") as changes:
            a.shared.set_text("config/version", "41")
            change = await anext(changes)
            print(change.owner, "set", change.key, "to", change.value)

            b.shared.set_text("config/version", "42")
            change = await anext(changes)
            print(change.owner, "set", change.key, "to", change.value)

            a.shared.set_text("config/region", "eu")
            await anext(changes)
            a.shared.delete("config/region")
            change = await anext(changes)
            print(change.key, "is", change.value)

        print({item.key: item.value for item in b.shared.items("config/")})


asyncio.run(main())
