"""A box office that sells numbered seats, in three versions. Only the last one is correct."""

import trio

from trio_gossip import open_member

OFFICES = ["a", "b", "c"]  # real hosts also need a key, in TRIO_GOSSIP_KEY


class Office:
    def __init__(self, database):
        self.database = database
        self.lock = trio.Lock()
        self.sold = {}  # the number of sold seats, for each show that this member has served

    async def run(self, name):
        async with open_member(name, join=OFFICES, tags={"role": "office"}, env=True) as cluster:
            cluster.answers_json("sell")(self.sell)
            await trio.sleep_forever()

    async def sell(self, show):
        async with self.lock:
            if show not in self.sold:
                self.sold[show] = await self.database.read(show)
            self.sold[show] += 1
            await self.database.write(show, self.sold[show])
            return self.sold[show]


class RereadingOffice(Office):
    async def sell(self, show):
        async with self.lock:
            seat = await self.database.read(show) + 1
            await self.database.write(show, seat)
            return seat


class CarefulOffice(Office):
    async def sell(self, show):
        while True:
            sold = await self.database.read(show)
            if await self.database.write(show, sold + 1, if_still=sold):
                return sold + 1
