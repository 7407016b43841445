"""Tests of the auction: faults under load, two planted bugs, and each race on its own."""

import itertools
import json
import random
import sqlite3
from contextlib import asynccontextmanager, closing, suppress

import pytest
import shards
import trio
from auction import BID, LOTS, Auction, Bid, open_database

from trio_gossip import AnswerError, Call, CallTimeoutError, ClusterStoppedError, open_member

OWNERS = ["a", "b", "c"]
TAGS = {"role": "owner"}
PRICE = Call("price", str, int, errors=[shards.MovedError])


@pytest.fixture
def database():
    """Stand in for a database server, which no fault of the network affects."""
    with closing(open_database(":memory:")) as connection:
        yield connection


class Sale:
    """Three owners and a client on links with delay. All four keep bidding."""

    def __init__(self, network, database, auction_class=Auction):
        self.network = network
        self.database = database
        self.auction_class = auction_class
        self.random = random.Random(network.seed)
        self.ids = itertools.count()
        self.confirmed = {}  # the price that each bidder was told, by the id of the bid
        self.served = set()  # the bidder and the lot of recently confirmed bids

    async def run_owner(self, name):
        async with open_member(name, join=OWNERS, tags=TAGS) as cluster:
            auction = self.auction_class(cluster, self.database)

            @cluster.answers(PRICE)
            async def read_price(lot_name):
                async with auction.shards.use(lot_name) as lot:
                    return lot.price

            await self.keep_bidding(cluster)

    async def run_client(self, name):
        async with open_member(name, join=OWNERS) as cluster:
            await self.keep_bidding(cluster)

    async def keep_bidding(self, cluster):
        async with trio.open_nursery() as nursery:
            for lot in LOTS:
                nursery.start_soon(self.keep_bidding_on, cluster, lot)

    async def keep_bidding_on(self, cluster, lot):
        while True:
            await trio.sleep(self.random.uniform(0, 1))
            bid = Bid(str(next(self.ids)), lot, raise_by=1)
            with suppress(TimeoutError, ClusterStoppedError):
                self.confirmed[bid.id] = await shards.ask(cluster, lot, BID, bid, timeout=30)
                self.served.add((cluster.local.name, lot))

    async def wait_served(self):
        """Wait until each member has had another bid on each lot confirmed."""
        self.served.clear()
        with trio.fail_after(60):
            while self.served != set(itertools.product([*OWNERS, "client"], LOTS)):
                await self.network.run_for(0.1)

    @asynccontextmanager
    async def running(self):
        """Yield the names of a lot's owner and of its successor. Bids must resume afterwards."""
        self.network.slow((0.01, 0.03))
        async with (
            self.network.programs(self.run_owner, *OWNERS),
            self.network.programs(self.run_client, "client") as (client,),
        ):
            await self.wait_served()
            shard = shards.shard_of(self.random.choice(LOTS))
            yield [member.name for member in client.owners(shard, 2, tag=shards.TAG)]
            await self.wait_served()

    def check(self):
        stored = {}
        for price, text in self.database.execute("SELECT price, bids FROM lots"):
            bids = json.loads(text)
            assert price == len(bids), "a bid was applied twice"  # each raises the price by 1
            stored.update(bids)
        lost = self.confirmed.items() - stored.items()
        assert not lost, "a confirmed bid was lost"


async def deploy(network, _owner, _successor):
    for name in OWNERS:
        await network.terminate(name)
        await network.restart(name)
        await network.run_for(1)


async def crash(network, owner, _successor):
    await network.crash(owner)
    await network.run_for(3)
    await network.restart(owner)


async def pause(network, owner, _successor):
    with network.pause(owner):
        await network.run_for(15)


async def isolate(network, owner, _successor):
    with network.isolate(owner):
        await network.run_for(15)


async def cut_then_crash(network, owner, successor):
    with network.cut(owner, successor):
        await network.run_for(10)
        await network.crash(owner)
    await network.run_for(3)
    await network.restart(owner)


FAULTS = [deploy, crash, pause, isolate, cut_then_crash]


@pytest.mark.long
@pytest.mark.parametrize("fault", FAULTS)
async def test_no_confirmed_bid_is_lost_or_applied_twice(gossip_network, database, fault):
    sale = Sale(gossip_network, database)
    async with sale.running() as (owner, successor):
        await fault(gossip_network, owner, successor)
    sale.check()


class WithoutVersionCheck(Auction):
    async def save(self, lot):
        values = [lot.price, json.dumps(lot.bids), lot.name]
        self.database.execute("UPDATE lots SET price = ?, bids = ? WHERE name = ?", values)


class WithoutRepeatCheck(Auction):
    def is_repeat(self, _lot, _bid):
        return False


@pytest.mark.long
async def test_without_the_version_check_an_isolated_owner_loses_bids(gossip_network, database):
    sale = Sale(gossip_network, database, WithoutVersionCheck)
    async with sale.running() as (owner, _):
        with gossip_network.isolate(owner):
            await gossip_network.run_for(320)  # it resumes its shards after five minutes
    with pytest.raises(AssertionError, match="a confirmed bid was lost"):
        sale.check()


async def place(cluster, bid_id, lot="vase"):
    return await shards.ask(cluster, lot, BID, Bid(bid_id, lot, raise_by=1), timeout=30)


@pytest.mark.long
@pytest.mark.parametrize("fault", FAULTS)
async def test_a_read_after_a_fault_sees_the_last_bid(gossip_network, database, fault):
    # Nobody else bids on this lot, because a refused write would replace its outdated object.
    lot = "mirror"
    shard = shards.shard_of(lot)
    fault_ended = trio.Event()

    async def bid_while_away(client, owner):
        while not fault_ended.is_set() and client.owners(shard, tag=shards.TAG)[0].name == owner:
            await gossip_network.run_for(0.1)
        await place(client, "second", lot)

    async with Sale(gossip_network, database).running():
        client = gossip_network.cluster_of("client")
        owner, successor = client.owners(shard, 2, tag=shards.TAG)
        await place(client, "first", lot)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(bid_while_away, client, owner.name)
            await fault(gossip_network, owner.name, successor.name)
            fault_ended.set()
        await gossip_network.wait_agreed()
        await gossip_network.run_for(5)  # the shard moves back
        assert await shards.ask(client, lot, PRICE, lot, timeout=30) == 2


@pytest.mark.parametrize(("auction_class", "price"), [(Auction, 1), (WithoutRepeatCheck, 2)])
async def test_only_the_repeat_check_keeps_a_crash_from_doubling_a_bid(
    gossip_network, database, auction_class, price
):
    saved = trio.Event()

    # A crash at a random time rarely falls between the write and the response.
    class StopsAfterFirstWrite(auction_class):
        async def save(self, lot):
            await super().save(lot)
            if not saved.is_set():
                saved.set()
                await trio.sleep_forever()

    gossip_network.slow((0.01, 0.03))
    async with (
        gossip_network.clusters(*OWNERS, tags=TAGS) as clusters,
        gossip_network.cluster("client", join="a") as client,
        trio.open_nursery() as nursery,
    ):
        for cluster in clusters:
            StopsAfterFirstWrite(cluster, database)
        nursery.start_soon(place, client, "first")
        await saved.wait()
        (owner,) = client.owners(shards.shard_of("vase"), tag=shards.TAG)
        await gossip_network.crash(owner.name)

    assert database.execute("SELECT price FROM lots").fetchall() == [(price,)]


async def test_a_moving_shard_finishes_its_call_and_refuses_the_others(gossip_network, database):
    async def expect_refusal(auction):
        with pytest.raises(shards.MovedError):
            await auction.bid(Bid("refused", "vase", raise_by=1))

    async with gossip_network.clusters("a", "b", tags=TAGS) as (a, b):
        (owner,) = a.owners(shards.shard_of("vase"), tag=shards.TAG)
        higher, lower = (a, b) if owner.name == "a" else (b, a)
        old = Auction(lower, database)
        await place(lower, "first")
        async with trio.open_nursery() as nursery, old.shards.use("vase"):
            nursery.start_soon(expect_refusal, old)  # waits for the lock
            new = Auction(higher, database)
            await gossip_network.run_for(shards.HANDOVER_SECONDS - 1)
            await expect_refusal(old)
            await expect_refusal(new)
        assert await place(lower, "second") == 2


async def test_a_failed_write_leaves_no_change_in_memory(gossip_network, database):
    async with gossip_network.cluster("a", tags=TAGS) as cluster:
        Auction(cluster, database)
        await place(cluster, "first")
        database.execute("PRAGMA query_only = ON")
        with pytest.raises(AnswerError, match=sqlite3.OperationalError.__name__):
            await place(cluster, "failed")
        database.execute("PRAGMA query_only = OFF")
        assert await place(cluster, "second") == 2


async def test_a_shard_keeps_only_recent_lots_and_no_lock(gossip_network, database, monkeypatch):
    monkeypatch.setattr(shards, "SHARDS", ["only"])
    monkeypatch.setattr(shards, "IDLE_MAX", 2)
    async with gossip_network.cluster("a", tags=TAGS) as cluster:
        auction = Auction(cluster, database)
        for lot in ["clock", "stamp", "clock", "vase"]:
            await place(cluster, "first", lot)
        shard = auction.shards._running["only"]
        assert list(shard.idle) == ["clock", "vase"]
        assert not shard.locks
        assert await place(cluster, "second", "stamp") == 2


async def test_a_bid_whose_owner_hangs_times_out(gossip_network, database):
    async with gossip_network.cluster("a", tags=TAGS) as cluster:
        auction = Auction(cluster, database)
        await place(cluster, "first")
        async with auction.shards.use("vase"):
            with pytest.raises(CallTimeoutError):
                await place(cluster, "second")


async def test_a_bid_without_an_owner_times_out(gossip_network):
    async with gossip_network.cluster("client") as client:
        with pytest.raises(TimeoutError, match="no owner of 'vase'"):
            await place(client, "first")
