"""The first example of a singleton job finishes its current item before the job moves."""

import asyncio

import pytest

from tests.project.promises.recipe import Recipe
from trio_gossip.testing import AsyncioNetwork

pytestmark = pytest.mark.long

CONSUMER = Recipe.find("guides/jobs.md", "async def consume(")


class Shop:
    """A broker that delivers an order until it is recorded, and the orders that were sent."""

    def __init__(self):
        self.sent = asyncio.Queue()
        self.recorded = 0

    async def subscribe(self, _queue):
        while True:
            yield self.recorded

    async def ship(self, order):
        self.sent.put_nowait(order)
        await asyncio.sleep(3)  # longer than a swallowed cancellation is tolerated
        self.recorded += 1


def orders_sent_around_a_handover(recipe):
    network, shop = AsyncioNetwork(), Shop()

    async def main():
        async with network.clusters("a", "b") as members:
            for cluster in members:
                recipe.define(cluster=cluster, broker=shop, ship=shop.ship, asyncio=asyncio)
            first = await shop.sent.get()
            runner = members[0].owners("orders")[0]
            await network.cluster_of(runner.name).leave()
            return [first, await shop.sent.get()]

    return network.run(main)


def test_a_runner_that_leaves_finishes_its_order():
    assert orders_sent_around_a_handover(CONSUMER) == [0, 1]


def test_without_the_shield_the_next_runner_sends_the_order_again():
    unshielded = CONSUMER.without("asyncio.shield(shipping)", instead="shipping")
    assert orders_sent_around_a_handover(unshielded) == [0, 0]
