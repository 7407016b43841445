import trio

from trio_gossip import open_member


async def main(name):
    seeds = ["worker-1", "worker-2"]
    async with open_member(name, join=seeds, tags={"role": "counter"}) as cluster:

        @cluster.answers_json("count")
        async def count(text):
            await trio.sleep(10)  # slow work
            return len(text.split())

        await trio.sleep_forever()
