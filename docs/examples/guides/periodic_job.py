import asyncio

from trio_gossip import current_job, open_member


async def write_report(runs):
    runs.put_nowait(current_job().period)  # The start of this period, in seconds since 1970.


async def main():
    runs = asyncio.Queue()
    async with (
        open_member("a", "127.0.0.1:0") as a,
        open_member("b", "127.0.0.1:0", join=[a.local.address]) as b,
    ):
        for cluster in (a, b):
            cluster.add_every("report", 0.25, write_report, runs, timeout=10)
        periods = [await runs.get() for _ in range(3)]
        print(len(periods), "runs in", len(set(periods)), "different periods")


asyncio.run(main())
