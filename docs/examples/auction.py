"""An auction in which each lot has one owner: python auction.py NAME ADDRESS [SEED ...]"""

import itertools
import json
import logging
import sqlite3
import sys
from contextlib import closing, suppress
from dataclasses import dataclass
from uuid import uuid4

import shards
import trio

from trio_gossip import AnswerError, Call, open_member

LOTS = ["clock", "stamp", "vase"]


@dataclass
class Bid:
    id: str  # chosen by the bidder, and the same in each retry
    lot: str
    raise_by: int


@dataclass
class Lot:
    name: str
    version: int
    price: int
    bids: dict[str, int]  # the response to each bid, by its id


BID = Call("bid", Bid, int, errors=[shards.MovedError])


class Auction:
    """The lots that one member owns."""

    def __init__(self, cluster, database):
        self.database = database
        self.shards = shards.Shards(cluster, self.load)
        cluster.answers(BID)(self.bid)

    async def bid(self, bid):
        """Raise the price of a lot, and return the new price."""
        async with self.shards.use(bid.lot) as lot:
            if self.is_repeat(lot, bid):
                return lot.bids[bid.id]
            await trio.sleep(0.05)  # stands for work that waits, such as a credit check
            lot.price += bid.raise_by
            lot.bids[bid.id] = lot.price
            await self.save(lot)
            return lot.price

    def is_repeat(self, lot, bid):
        return bid.id in lot.bids

    async def load(self, name):
        self.database.execute("INSERT OR IGNORE INTO lots VALUES (?, 0, 0, '{}')", [name])
        rows = self.database.execute("SELECT version, price, bids FROM lots WHERE name = ?", [name])
        version, price, bids = rows.fetchone()
        return Lot(name, version, price, json.loads(bids))

    async def save(self, lot):
        """Write a lot, unless another owner has written it since this one read it."""
        result = self.database.execute(
            "UPDATE lots SET version = version + 1, price = ?, bids = ?"
            " WHERE name = ? AND version = ?",
            [lot.price, json.dumps(lot.bids), lot.name, lot.version],
        )
        if result.rowcount == 0:
            raise shards.MovedError(lot.name)
        lot.version += 1


def open_database(path):
    # Each statement commits at once. The timeout is short, because a wait blocks the event loop.
    # A process that freezes during a write keeps the file locked, and the others' calls then fail.
    database = sqlite3.connect(path, isolation_level=None, timeout=0.5)
    database.execute(
        "CREATE TABLE IF NOT EXISTS lots (name TEXT PRIMARY KEY, version INT, price INT, bids TEXT)"
    )
    return database


async def keep_bidding(cluster):
    for lot in itertools.cycle(LOTS):
        bid = Bid(uuid4().hex, lot, raise_by=1)
        try:
            price = await shards.ask(cluster, bid.lot, BID, bid, timeout=30)
        except (TimeoutError, AnswerError) as error:
            print(f"{lot}: not confirmed: {error}")
        else:
            print(f"{lot}: {price}")
        await trio.sleep(1)


async def main(name, bind, *seeds):
    with closing(open_database("auction.db")) as database:
        async with open_member(name, bind, join=seeds, tags={"role": "owner"}) as cluster:
            Auction(cluster, database)
            await keep_bidding(cluster)


if __name__ == "__main__":
    logging.basicConfig(format="%(message)s")
    shards.log.setLevel(logging.INFO)
    with suppress(KeyboardInterrupt):
        trio.run(main, *sys.argv[1:])
