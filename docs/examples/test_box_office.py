"""Tests of the box office: a search with random faults, and a regression test for each finding."""

from contextlib import asynccontextmanager

import box_office
import pytest
import trio

from trio_gossip import PeerUnreachableError, UnavailableError

pytestmark = pytest.mark.long

VERSION = box_office.CarefulOffice


class FakeDatabase:
    def __init__(self, network):
        self.network = network
        self.sold = {}

    async def read(self, show):
        await trio.sleep(0.01)
        self.network.note(f"reads {self.sold.get(show, 0)}")
        return self.sold.get(show, 0)

    async def write(self, show, sold, if_still=None):
        await trio.sleep(0.01)
        if if_still is not None and self.sold.get(show, 0) != if_still:
            return False
        self.sold[show] = sold
        self.network.note(f"writes {sold}")
        return True


@asynccontextmanager
async def open_offices(network):
    """Start three offices that share a database, and yield a client."""
    database = FakeDatabase(network)

    async def main(name):
        await VERSION(database).run(name)

    async with (
        network.programs(main, *box_office.OFFICES),
        network.cluster("client", join="a") as client,
    ):
        await network.wait_agreed()
        yield client


async def buy(client):
    return await client.ask_owner_json("opera", "sell", "opera", tag="role=office", timeout=30)


async def test_no_seat_is_sold_twice(gossip_network):
    seats = []
    async with open_offices(gossip_network) as client, gossip_network.random_faults():
        for _ in range(150):
            await trio.sleep(0.3)
            try:
                seat = await buy(client)
            except UnavailableError:
                continue
            assert seat not in seats, f"seat {seat} was sold twice"
            seats.append(seat)
    assert len(seats) > 75, "most requests have failed"


async def test_an_owner_that_returns_sells_a_new_seat(gossip_network):
    async with open_offices(gossip_network) as client:
        (owner,) = client.owners("opera", tag="role=office")
        assert await buy(client) == 1
        with gossip_network.isolate(owner.name):
            await client.wait_member(owner.name, state="failed")
            assert await buy(client) == 2
        await gossip_network.wait_agreed()
        await gossip_network.cluster_of(owner.name).wait_ready()
        assert await buy(client) == 3


async def test_a_paused_owner_does_not_undo_later_sales(gossip_network, nursery):
    async def buy_in_vain(client):
        with pytest.raises(PeerUnreachableError):
            await buy(client)

    async with open_offices(gossip_network) as client:
        (owner,) = client.owners("opera", tag="role=office")
        assert await buy(client) == 1
        nursery.start_soon(buy_in_vain, client)
        await trio.sleep(0.015)  # the owner has read the number, but has not written the next
        with gossip_network.pause(owner.name):
            await client.wait_member(owner.name, state="failed")
            assert [await buy(client), await buy(client)] == [2, 3]
        await gossip_network.wait_agreed()
        assert await buy(client) == 4
