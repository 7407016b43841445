"""An advertised host name is looked up again while the others cannot reach the member."""

from unittest.mock import call, patch

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.world import address_of, seed_of, soon, until
from tests.runtime.wrapping import WrappedTransport
from tests.tiers import last_in_ci, slow
from trio_gossip import Address
from trio_gossip._model.failures import Reached
from trio_gossip.engine import Engine
from trio_gossip.engine.outputs import Remark

pytestmark = pytest.mark.long

OWN = address_of("z").host
STALE = "10.9.9.9"
USELESS = [["0.0.0.0"], ["127.0.0.1"], ["2001:db8::1"], ["10.0.0.1"], ["no host"], [], None]


class Named(WrappedTransport):
    """A transport on which ``node`` resolves to ``hosts``. With None, the lookup hangs."""

    hosts = ()
    lookups = 0

    async def resolve(self, address):
        if address.host != "node":
            return [address]
        self.lookups += 1
        if self.hosts is None:
            await trio.sleep_forever()
        return [address._replace(host=host) for host in self.hosts]


async def start(world, hosts, peers="ab"):
    """Join z to a cluster, and return a peer, z and its transport."""
    a, *_ = await world.cluster_of(peers)
    names = Named(world.network.transport(OWN))
    names.hosts = hosts
    z = await world.start("z", transport=names, advertise=Address("node", 7946))
    await z.join([seed_of("a")])
    return a, z, names


async def wait_reached(a, z, host=OWN):
    await until(lambda: z.local.address.host == host, step=1)
    await until(lambda: z.reached == "yes", step=1)
    assert (await soon(a.wait_member, "z")).address.host == host
    await a.ping("z")


@pytest.mark.parametrize(("peers", "stale_seconds"), [("a", 0), ("a", 200), ("abc", 0)])
async def test_a_stale_address_is_replaced(world, peers, stale_seconds, caplog):
    a, z, names = await start(world, [STALE], peers)
    await trio.sleep(stale_seconds)
    names.hosts = [OWN]
    await wait_reached(a, z)
    assert caplog.text.count("so it now advertises") == 1


async def test_a_member_finds_its_own_address_among_those_of_its_name(world):
    a, z, _ = await start(world, [STALE, "10.0.0.100", OWN])
    await wait_reached(a, z)


@pytest.mark.parametrize("is_alone", [False, True])
async def test_an_address_that_works_is_kept(world, is_alone):
    _, z, names = await start(world, [OWN])
    await trio.sleep(20)
    names.hosts = [STALE]
    if is_alone:
        await world.kill("a")
        await world.kill("b")
    await trio.sleep(200)
    assert z.local.address.host == OWN
    assert names.lookups == 1


@pytest.mark.parametrize("fault", ["pause", "isolate"])
async def test_a_failure_that_is_refuted_changes_no_address(gossip_network, fault):
    network = gossip_network
    network.set_name("node", "z")
    async with (
        network.clusters("a", "b"),
        network.cluster("z", join="a", advertise=Address("node", 7946)) as z,
    ):
        network.set_name("node", "elsewhere")
        for seconds in (12, 26, 70):
            with getattr(network, fault)("z"):
                await network.run_for(seconds)
            await network.run_for(30)
        assert z.local.address.host == "z"


@pytest.mark.parametrize(
    ("first", "answers"),
    [([], USELESS), ([STALE], [["0.0.0.0"], ["no host"]])],
    ids=["unresolved", "stale"],
)
async def test_a_useless_answer_changes_nothing(world, first, answers):
    a, z, names = await start(world, first)
    before = z.local.address
    for answer in answers:
        names.hosts = answer
        names.lookups = 0
        await until(lambda: names.lookups >= 2, step=1)
        assert z.local.address == before, answer
    names.hosts = [OWN]
    await wait_reached(a, z)


@pytest.mark.parametrize(("peers", "offline_seconds"), [("a", 0), ("a", 20), ("abc", 200)])
async def test_a_member_follows_its_host_to_a_new_address(gossip_network, peers, offline_seconds):
    network = gossip_network
    network.add_host("z")
    old_address = network.virtual_address("old", "z")
    network.set_name("node", "old")
    async with (
        network.clusters(*peers) as (a, *_),
        network.cluster("z", advertise=Address("node", 7946)) as z,
    ):
        await z.join(["a"])
        await network.run_for(60)
        assert z.local.address.host == "old"
        assert z.reached == "yes"
        with network.isolate("z"):
            old_address.end()
            network.set_name("node", "z")
            await network.run_for(offline_seconds)
        await wait_reached(a, z, "z")


@pytest.mark.parametrize("seconds", [slow(60), 160])
@pytest.mark.parametrize("first_answer", last_in_ci(["z", "stale"]))
async def test_a_firewall_and_a_wrong_answer_leave_a_member_at_its_own_address(
    gossip_network, first_answer, seconds
):
    network = gossip_network
    network.set_name("node", first_answer)
    async with (
        network.clusters("a", "b") as (a, _),
        network.cluster("z", advertise=Address("node", 7946)) as z,
    ):
        await z.join(["a"])
        network.set_name("node", "z")
        await network.run_for(230)
        await a.ping("z")
        network.set_name("node", "wrong")
        with network.firewall(target="z"):
            await network.run_for(seconds)
        network.set_name("node", "0.0.0.0")  # so that the name cannot lead it back
        await network.run_for(150)
        assert z.local.address.host == "z"
        await a.ping("z")


async def test_a_firewall_moves_no_member_off_an_address_of_its_name(gossip_network, caplog):
    network = gossip_network
    network.set_name("node", "z")
    async with (
        network.clusters("a", "b"),
        network.cluster("z", join="a", advertise=Address("node", 7946)),
    ):
        await network.run_for(40)
        network.set_name("node", "z", "other")
        with network.firewall(target="z"):
            await network.run_for(160)
    assert "so it now advertises" not in caplog.text


@pytest.mark.parametrize(
    ("answer", "lines"),
    [(["127.0.0.1"], 1), (["2001:db8::1"], 1), (["127.0.0.1", OWN], 0), ([], 0)],
)
async def test_an_answer_without_a_usable_address_is_logged(world, caplog, answer, lines):
    _, _, names = await start(world, [], peers="a")
    names.hosts = answer
    await trio.sleep(50)
    assert caplog.text.count("ignoring the answer") == lines


async def test_reached_alone_does_not_show_that_an_address_works(world, monkeypatch):
    monkeypatch.setattr(Engine, "reached", Reached.YES)
    a, z, names = await start(world, [STALE])
    await trio.sleep(100)
    names.hosts = [STALE, OWN]
    await wait_reached(a, z)


async def test_a_second_firewall_does_not_confirm_a_wrong_address(gossip_network):
    network = gossip_network
    network.set_name("node", "z")
    async with (
        network.clusters("a", "b"),
        network.cluster("z", join="a", advertise=Address("node", 7946)) as z,
    ):
        await network.run_for(40)
        network.set_name("node", "wrong")
        for seconds in (60, 50):
            with network.firewall(target="z"):
                await network.run_for(seconds)
            await network.run_for(14)
        await network.run_for(130)
        assert z.local.address.host == "z"


async def test_an_advertised_ip_address_is_not_looked_up_again(world):
    await world.start("a")
    transport = Named(world.network.transport(OWN))
    stale = Address(STALE, 7946)
    z = await world.start("z", transport=transport, advertise=stale)
    await z.join([seed_of("a")])
    with patch.object(transport, "resolve", wraps=transport.resolve) as resolve:
        await trio.sleep(80)
    assert call(stale) not in resolve.call_args_list


async def test_other_warnings_of_the_engine_change_no_address(world):
    _, z, names = await start(world, [OWN])
    names.hosts = [STALE]
    for _ in range(50):
        driver_of(z).turn(lambda now: [Remark("other", "another warning")])
        await trio.sleep(1)
        assert z.local.address.host == OWN


async def test_a_member_that_no_address_reaches_says_so_for_long_enough_to_alert(gossip_network):
    network = gossip_network
    network.set_name("node", "first", "second")
    async with (
        network.clusters("a", "b"),
        network.cluster("z", advertise=Address("node", 7946)) as z,
    ):
        await z.join(["a"])
        await network.run_for(30)
        for _ in range(90):
            await network.run_for(1)
            kind, _ = z.trouble()
            assert kind == "hard to reach"
