import trio

from trio_gossip import open_member


async def main(name):
    seeds = ["worker-1", "worker-2"]  # real hosts also need a key, in TRIO_GOSSIP_KEY
    async with open_member(name, join=seeds, tags={"role": "counter"}, env=True) as cluster:

        @cluster.answers_json("count")
        async def count(text):
            await trio.sleep(10)  # slow work
            return len(text.split())

        await trio.sleep_forever()
