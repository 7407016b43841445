"""The application of "Before production", with two workers on each of two hosts."""

import asyncio
import itertools
import re
import sys
from contextlib import asynccontextmanager, nullcontext, suppress

import pytest

from tests.project.pages import DOCS
from tests.project.promises.recipe import Recipe
from tests.project.promises.verdicts import BrokenPromiseError, check_never
from trio_gossip.testing import AsyncioNetwork

pytest.importorskip("fastapi")
httpx = pytest.importorskip("httpx")

APPLICATION = Recipe.read("examples/production_app.py")
PAGE = (DOCS / "operate/production.md").read_text()
HOSTS = {"10.0.0.1": ("a1", "a2"), "10.0.0.2": ("b1", "b2")}
WORKERS = [name for names in HOSTS.values() for name in names]
WRITES = 30

EARLY = "workers that served before the migration"
LOST = "confirmed writes that a worker lacks"
REPEATED = "orders that were shipped twice"


class Database:
    """The module ``database``. It hands out the same order until that is recorded."""

    def __init__(self, network):
        self.network = network
        self.migrations = 0
        self.shipped = []
        self.recorded = 0

    def connect(self):
        return nullcontext()

    async def migrate(self):
        await asyncio.sleep(3)
        self.migrations += 1

    async def ship_next_order(self):
        order = self.recorded
        self.shipped.append(order)
        self.network.note("ships an order")
        await asyncio.sleep(3)
        self.recorded = order + 1


@pytest.fixture
def play(monkeypatch):
    """Return a function that runs a scenario against a recipe, with the page's variables."""
    for name, value in re.findall(r"^export (\w+)=(.+)", PAGE, re.MULTILINE):
        monkeypatch.setenv(name, value)
    monkeypatch.delenv("TRIO_GOSSIP_KEYRING")  # only production has the file
    monkeypatch.setenv("TRIO_GOSSIP_JOIN", " ".join(HOSTS))
    monkeypatch.setenv("TRIO_GOSSIP_QUORUM", "10.0.0.1")  # of two hosts, one is the referee

    def run(scenario, recipe, seed):
        network = AsyncioNetwork(seed)
        database = Database(network)
        monkeypatch.setitem(sys.modules, "database", database)
        network.run(scenario, network, recipe, database)

    return run


@asynccontextmanager
async def serve(network, recipe, database):
    """Start both hosts, and yield a function that sends a request to a worker."""

    def create_app():
        return recipe.define().app

    network.slow((0.005, 0.05))
    first, second = HOSTS
    async with network.apps(create_app, *HOSTS[first], host=first) as first_site:
        check_never(EARLY, [] if database.migrations else first_site.serving)
        async with network.apps(create_app, *HOSTS[second], host=second) as second_site:

            async def request(method, worker, path):
                site = first_site if worker in HOSTS[first] else second_site
                async with httpx.AsyncClient(transport=httpx.ASGITransport(site)) as client:
                    return await client.request(method, f"http://{worker}{path}")

            await network.wait_agreed()
            yield request


async def write_in_faults(network, recipe, database):
    confirmed = []
    async with serve(network, recipe, database) as request:

        async def write(worker, path):
            with suppress(ConnectionError):  # the worker has stopped
                response = await request("PUT", worker, f"{path}?on=true")
                assert response.status_code in {200, 503}
                if response.status_code == 200:
                    confirmed.append(path)

        async with asyncio.TaskGroup() as writes, network.random_faults(up_to={"crash": 9}):
            # A partition refuses one host's writes, so count the confirmed ones, and not the tries.
            for number in itertools.count():
                if len(confirmed) >= WRITES:
                    break
                worker = network.serving[number % len(network.serving)]
                writes.create_task(write(worker, f"/flags/{number}"))
                await asyncio.sleep(1)

        lost = []
        for worker in WORKERS:
            for path in confirmed:
                response = await request("GET", worker, path)
                if response.json() is not True:
                    lost.append((worker, path))
    check_never(LOST, lost)


async def deploy(network, recipe, database):
    async with serve(network, recipe, database):
        async with network.random_faults("terminate", up_to={"terminate": 3}):
            await asyncio.sleep(15)
        for worker in WORKERS:  # the random faults may have missed the runner
            await network.terminate(worker)
            await network.restart(worker)
            await network.wait_agreed()
            await asyncio.sleep(2)
    shipped = database.shipped
    check_never(REPEATED, [order for order in set(shipped) if shipped.count(order) > 1])
    assert len(shipped) > 3
    assert database.migrations == 1


async def cut_off_a_host(network, recipe, database):
    async with serve(network, recipe, database) as request:
        assert (await request("GET", "b1", "/readyz")).status_code == 200
        with network.partition({"a1", "a2"}, {"b1", "b2"}):
            assert (await request("PUT", "b1", "/flags/beta?on=true")).status_code == 503
            for path, status in {"/readyz": 503, "/flags/beta": 503, "/livez": 200}.items():
                assert (await request("GET", "b1", path)).status_code == status
            assert (await request("PUT", "a1", "/flags/beta?on=true")).status_code == 200


@pytest.mark.history(4, quick=0)
def test_no_confirmed_write_is_lost(play, gossip_seed):
    play(write_in_faults, APPLICATION, gossip_seed)


@pytest.mark.history(4, quick=0)
def test_a_deploy_repeats_no_order_and_no_migration(play, gossip_seed):
    play(deploy, APPLICATION, gossip_seed)


@pytest.mark.long
def test_a_host_that_is_cut_off_refuses_requests_but_stays_live(play):
    play(cut_off_a_host, APPLICATION, 0)


@pytest.mark.long
def test_without_the_shield_a_deploy_repeats_an_order(play):
    recipe = APPLICATION.without("asyncio.shield(shipping)", instead="shipping")
    with pytest.raises(BrokenPromiseError, match=REPEATED):
        play(deploy, recipe, 0)
