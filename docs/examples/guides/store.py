import asyncio
import tempfile

from trio_gossip import open_member


async def main(folder):
    for _ in range(3):  # each member is the only one, and stops before the next starts
        async with open_member("web", "127.0.0.1:0", store=f"{folder}/gossip.db") as cluster:
            starts = cluster.shared.get_json("starts", default=0) + 1
            cluster.shared.set_json("starts", starts)
            print(f"start number {starts}")


with tempfile.TemporaryDirectory() as folder:
    asyncio.run(main(folder))  # or trio.run(main, folder)
