"""Replace the key of a running cluster, after somebody who could read it has left."""

import trio

from trio_gossip import Cluster, Key, Keyring, open_member


async def rotate(cluster: Cluster) -> None:
    report = await cluster.keys.list()
    old = report.answers[cluster.local.name].primary  # the id of the key that encrypts
    new = Key.generate()

    async def show(step: str) -> None:
        for name, answer in (await cluster.keys.list()).answers.items():
            print(f"{step}: {name} has", ["old" if key == old else "new" for key in answer.keys])

    await cluster.keys.install(new)  # every member can decrypt with the new key
    await show("install")
    await cluster.keys.use(new)  # every member encrypts with the new key
    await show("use")
    await cluster.keys.remove(old)  # the old key admits nobody
    await show("remove")


async def main() -> None:
    key = Key.generate()
    async with (
        open_member("a", "127.0.0.1:0", keyring=Keyring([key])) as a,
        open_member("b", "127.0.0.1:0", keyring=Keyring([key]), join=[a.local.address]),
    ):
        await a.wait_member("b")
        await rotate(a)


trio.run(main)  # or asyncio.run(main())
