"""Two members share a key. A third has the wrong key, and cannot join them."""

import trio

from trio_gossip import Key, Keyring, open_member


async def main() -> None:
    # In production, run "trio-gossip keygen --out cluster.keys" once and copy the file.
    Keyring([Key.generate()]).save("example.keys")

    async with (
        open_member("a", "127.0.0.1:0", keyring="example.keys") as a,
        open_member("b", "127.0.0.1:0", keyring="example.keys", join=[a.local.address]) as b,
    ):
        print("b sees", sorted(member.name for member in b.members()))

        wrong = Keyring([Key.generate()])
        async with open_member("c", "127.0.0.1:0", keyring=wrong, join=[a.local.address]) as c:
            print("c sees", sorted(member.name for member in c.members()))


trio.run(main)  # or asyncio.run(main())
