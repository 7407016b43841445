import asyncio
import sys

from trio_gossip import open_member


async def main(price, *seeds):
    async with open_member(cluster="shop", join=seeds, keyring="cluster.keys") as cluster:
        if not cluster.members(tag="role=server"):
            return "no server was reached"
        cluster.shared.set_text("price", price)
        await cluster.confirm()
        cluster.publish("prices", price.encode())
        late = await cluster.flush_topics()
    return f"not confirmed by {late}" if late else None


sys.exit(asyncio.run(main(*sys.argv[1:])))
