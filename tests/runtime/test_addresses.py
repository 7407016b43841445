"""The advertised address of a member, on hosts whose addresses change."""

import pytest
import trio

from tests.cli.processes import no_files_left
from tests.runtime.world import address_of, seed_of, soon
from tests.runtime.wrapping import WrappedTransport
from trio_gossip import Address, JoinError, MemberUpdated
from trio_gossip._runtime.join import HOST_SECONDS
from trio_gossip_transports._sockets import advertise as advertising


class WildcardTransport(WrappedTransport):
    """A transport that listens on all interfaces of a host with the address ``own``."""

    def __init__(self, inner, own):
        super().__init__(inner)
        self.own = own

    @property
    def local_address(self):
        return Address("0.0.0.0", 7946)

    @property
    def advertise_address(self):
        return self.own

    def address_for(self, peers, *, keep):
        return self.own


@pytest.mark.long
async def test_a_changed_host_address_is_advertised_within_ten_seconds(world):
    await world.start("a")
    transport = WildcardTransport(world.network.transport("10.0.0.2"), address_of("b"))
    b = await world.start("b", transport=transport)
    await b.join([seed_of("a")])
    transport.own = Address("10.0.0.3", 7946)
    with trio.fail_after(10.0), b.events() as events:
        async for event in events:
            if isinstance(event, MemberUpdated):
                assert event.member.address == transport.own
                break
    assert b.local.address == transport.own


@pytest.mark.long
async def test_a_loopback_only_host_warns_and_later_advertises_its_real_address(world, caplog):
    """At boot, a program may start before the network is up."""
    a = await world.start("a")
    transport = WildcardTransport(world.network.transport("10.0.0.2"), Address("127.0.0.1", 7946))
    b = await world.start("b", transport=transport)
    with pytest.raises(JoinError):
        await b.join(["10.0.0.77:1"])
    assert "this host has no other address yet" in caplog.text
    transport.own = address_of("b")
    await b.join([seed_of("a")])
    assert (await soon(a.wait_member, "b")).address == address_of("b")
    await trio.sleep(2 * HOST_SECONDS)
    assert b.local.incarnation <= 1002, "the new address must be announced only once"


@pytest.mark.long
async def test_a_member_with_an_unreachable_advertised_address_does_not_flap(world, caplog):
    """The member's packets arrive, but it advertises an address on another network."""
    a = await world.start("a")
    b = await world.start("b", advertise=Address("10.9.9.9", 7946))
    with a.events() as events:
        await b.join([seed_of("a")])
        await trio.sleep(300.0)
        events.end()
        about_b = [event async for event in events if event.member.name == "b"]
    assert len(about_b) <= 4
    assert "has declared this member failed: no answer from 10.9.9.9:7946" in caplog.text


@pytest.mark.long
async def test_a_paused_member_logs_the_pause_as_the_cause_of_its_failure(gossip_network, caplog):
    async with gossip_network.clusters("a", "b", "c") as (a, _, _):
        with gossip_network.pause("b"):
            await gossip_network.run_for(15)
        await soon(a.wait_member, "b", state="alive")
    assert "has declared this member failed: this process stood still for" in caplog.text


ROUTES = {"10.1.0.5": "10.1.0.2", "10.2.0.5": "10.2.0.2", "10.1.0.2": "10.1.0.2"}


@pytest.mark.parametrize(
    ("peers", "keep", "found"),
    [
        (["10.2.0.5"], False, "10.2.0.2"),
        (["10.2.0.5"], True, "10.1.0.2"),
        (["127.0.0.1", "10.1.0.5"], False, "10.1.0.2"),
        ([], False, "10.1.0.2"),
    ],
)
def test_the_interface_that_routes_to_the_seeds_is_advertised(monkeypatch, peers, keep, found):
    monkeypatch.setattr(advertising, "_source_towards", lambda host, _: ROUTES.get(host))
    advertised, seeds = Address("10.1.0.2", 7946), [Address(host, 1) for host in peers]
    families = {advertising.socket.AF_INET}
    assert advertising.refresh_advertised(advertised, seeds, families, keep=keep) == Address(
        found, 7946
    )


def test_the_advertised_address_is_kept_when_file_descriptors_run_out():
    advertised, families = Address("127.0.0.1", 7946), {advertising.socket.AF_INET}
    with no_files_left():
        assert advertising.refresh_advertised(advertised, [], families, keep=False) == advertised
