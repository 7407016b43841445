"""The example of the guide to owners works after the steps of the section "On asyncio"."""

import asyncio
import re
import sys
from contextlib import asynccontextmanager, closing
from textwrap import indent
from types import ModuleType

import pytest

from tests.project.pages import DOCS
from trio_gossip.testing import AsyncioNetwork

pytestmark = pytest.mark.long

TAGS = {"role": "owner"}
REPLACEMENTS = {
    "trio.Lock": "asyncio.Lock",
    "await trio.sleep_forever()": "await asyncio.Future()",
    "trio.sleep": "asyncio.sleep",
    "trio.current_time()": "asyncio.get_running_loop().time()",
}
CANCEL_SCOPE = re.compile(
    r"^(?P<margin> +)with trio\.move_on_after\((?P<seconds>\w+).*\n(?P<body>(?:(?P=margin) .*\n)+)",
    re.MULTILINE,
)


def as_timeout(scope):
    margin = scope["margin"]
    block = f"{margin}async with asyncio.timeout({scope['seconds']}):\n{scope['body']}"
    return f"{margin}with contextlib.suppress(TimeoutError):\n{indent(block, '    ')}"


def converted(name):
    """Return the source of an example after the guide's steps."""
    source = (DOCS / "examples" / f"{name}.py").read_text()
    source = source.replace("import trio\n", "import asyncio\nimport contextlib\n")
    for on_trio, on_asyncio in REPLACEMENTS.items():
        source = source.replace(on_trio, on_asyncio)
    return CANCEL_SCOPE.sub(as_timeout, source)


def import_converted(name, monkeypatch):
    module = ModuleType(name)
    monkeypatch.setitem(sys.modules, name, module)
    exec(converted(name), vars(module))
    return module


class Sale:
    """The converted example on a simulated network, with a single lot."""

    def __init__(self, network, monkeypatch):
        self.network = network
        self.shards = import_converted("shards", monkeypatch)
        self.example = import_converted("auction", monkeypatch)
        self.database = self.example.open_database(":memory:")

    @asynccontextmanager
    async def members(self):
        """Yield three members, in the order in which they own the lot."""
        async with self.network.clusters("a", "b", "c", tags=TAGS) as (a, _, _):
            ranking = a.owners(self.shards.shard_of("vase"), 3, tag=self.shards.TAG)
            yield [self.network.cluster_of(member.name) for member in ranking]

    def serve(self, cluster):
        return self.example.Auction(cluster, self.database).shards

    async def place(self, cluster, bid_id, seconds=30):
        bid = self.example.Bid(bid_id, "vase", raise_by=1)
        return await self.shards.ask(cluster, "vase", self.example.BID, bid, timeout=seconds)


@pytest.fixture
def sale(gossip_seed, monkeypatch):
    sale = Sale(AsyncioNetwork(gossip_seed), monkeypatch)
    with closing(sale.database):
        yield sale


def test_the_steps_of_the_guide_leave_no_use_of_trio():
    page = (DOCS / "guides" / "owners.md").read_text()
    section = page.partition("\n## On asyncio\n")[2].partition("\n## ")[0]
    for name in [*REPLACEMENTS.values(), "asyncio.timeout", "contextlib.suppress(TimeoutError)"]:
        assert f"`{name}`" in section
    assert not re.search(r"\btrio\b", converted("shards"))


def test_concurrent_bids_are_applied_once_and_survive_a_crash(sale):
    async def play():
        async with sale.members() as (owner, successor, third):
            for cluster in (owner, successor, third):
                sale.serve(cluster)
            prices = await asyncio.gather(*[sale.place(third, bid_id) for bid_id in "xyz"])
            assert sorted(prices) == [1, 2, 3]
            await sale.network.crash(owner.local.name)
            assert await sale.place(third, "x") == prices[0]
            assert await sale.place(third, "new") == 4

    sale.network.run(play)


@pytest.mark.parametrize("fault", ["pause", "isolate"])
def test_a_returning_owner_drops_its_live_objects(sale, fault):
    async def play():
        async with sale.members() as (owner, successor, third):
            owned = sale.serve(owner)
            sale.serve(successor)
            sale.serve(third)
            await sale.place(third, "first")
            with getattr(sale.network, fault)(owner.local.name):
                await sale.network.run_for(15)
                await sale.place(third, "second")
            await sale.network.wait_agreed()
            await sale.network.run_for(5)
            async with owned.use("vase") as lot:
                assert lot.price == 2

    sale.network.run(play)


def test_a_moving_shard_waits_for_its_call_but_not_forever(sale):
    async def play():
        async with sale.members() as (owner, successor, third):
            moving = sale.serve(successor)
            await sale.place(third, "first")
            async with moving.use("vase"):
                sale.serve(owner)
                await sale.network.run_for(1)
                with pytest.raises(TimeoutError):
                    await sale.place(third, "second", sale.shards.HANDOVER_SECONDS - 2)
                assert await sale.place(third, "second", sale.shards.HANDOVER_SECONDS) == 2

    sale.network.run(play)
