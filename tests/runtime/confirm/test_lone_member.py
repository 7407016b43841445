"""A lone member confirms only if it is alone on purpose, may be the first, or has a store."""

import pytest
import trio

from tests.runtime.confirm.test_confirm import Kind
from trio_gossip import open_member
from trio_gossip.testing.kit.wire import Wire

pytestmark = pytest.mark.long

STRANDED = {"a": "has reached none of its seeds, and has no store"}
SHARED = Kind("shared")
POD = "10.0.0.1"
SERVICE = "10.96.0.1"


def serving(**options):
    async def program(name):
        async with open_member(name, **options):
            await trio.sleep_forever()

    return program


@pytest.fixture
def network(gossip_network):
    gossip_network.add_host("seed")
    return gossip_network


@pytest.mark.parametrize("kind", [SHARED, Kind("expiring")], ids=lambda kind: kind.name)
async def test_a_member_confirms_nothing_until_it_has_reached_a_seed(network, kind):
    async with network.programs(serving(join=["seed"]), "a") as (a,):
        await a.confirm()  # there is nothing to lose yet
        for key in ("first", "second"):
            with trio.fail_after(1):
                assert await kind.fail_to_write(a, key) == STRANDED

        async with network.programs(serving(), "seed") as (seed,):
            await a.wait_member("seed")
            await a.confirm()
            assert kind.get(seed, "first") == b"v"
        await kind.write(a, "after the seed has left")


@pytest.mark.parametrize(
    "options",
    [{}, {"join": ["a"]}, {"join": ["a", "seed"]}, {"join": ["seed"], "store": "keys.db"}],
    ids=str,
)
async def test_a_first_server_and_a_member_with_a_store_confirm_alone(network, options):
    async with network.programs(serving(**options), "a") as (a,):
        await SHARED.write(a, "k")
        assert SHARED.get(a, "k") == b"v"


async def test_workers_that_have_only_found_each_other_confirm_nothing(network):
    async with network.programs(serving(join=["seed"]), "a", "b", host="web") as (a, _):
        await a.wait_member("b")
        missing = await SHARED.fail_to_write(a, "k")
        assert missing["a"] == STRANDED["a"]

        async with network.programs(serving(join=["web"]), "other") as (other,):
            await a.wait_member("other")
            await a.confirm()
            assert SHARED.get(other, "k") == b"v"


@pytest.mark.parametrize("workers", ["a", "ab"])
@pytest.mark.parametrize("join", [SERVICE, f"{SERVICE}:7946", "pods:7946"])
async def test_a_first_pod_confirms_once_its_service_lists_it(network, monkeypatch, join, workers):
    send_packet = Wire.send_packet

    def pass_only_tcp(wire, data, address, *arguments):
        if address.host != SERVICE:
            send_packet(wire, data, address, *arguments)

    if join != SERVICE:
        monkeypatch.setattr(Wire, "send_packet", pass_only_tcp)
    network.add_host(SERVICE)
    network.set_name("pods")
    async with network.programs(serving(join=[join]), *workers, host=POD) as members:
        await trio.sleep(2)
        network.virtual_address(SERVICE, POD)
        network.set_name("pods", POD)
        await trio.sleep(10)
        for member in members:
            await SHARED.write(member, member.local.name)
        assert SHARED.get(members[-1], "a") == b"v"


async def test_a_once_only_job_succeeds_on_a_member_that_has_reached_no_seed(network):
    async with network.programs(serving(join=["seed"]), "a") as (a,):

        async def migrate():
            a.shared.set("k", b"v")
            limit.relative_deadline = 0.1

        with trio.fail_after(120) as limit:
            await a.run_once("migration", migrate)
        assert await SHARED.fail_to_write(a, "later") == STRANDED
