"""``cluster.confirm`` raises for an expiring key that a wrong clock hides from a peer."""

import pytest
import trio

from trio_gossip import UnconfirmedError

pytestmark = pytest.mark.long


def write(member, *ttls):
    for ttl in ttls:
        member.expiring(f"for {ttl}", ttl=ttl).set("k", b"v")


def read(member, ttl):
    return member.expiring(f"for {ttl}", ttl=ttl).get("k")


@pytest.mark.parametrize(
    ("behind", "ttls"), [(120, [60]), (7200, [3600]), (7200, [3600, 86_400])], ids=str
)
async def test_a_key_that_has_expired_on_arrival_fails_each_call(gossip_network, behind, ttls):
    async with gossip_network.clusters("a", "b") as (a, b):
        gossip_network.set_clock("a", -behind)
        write(a, *ttls)
        for _ in range(2):
            with pytest.raises(UnconfirmedError) as caught, trio.fail_after(1):
                await a.confirm()
            reason = f"sees a new key as expired: its clock is {behind} s ahead"
            assert caught.value.missing == {"b": reason}
        assert read(b, ttls[0]) is None

        gossip_network.set_clock("a", 0)
        write(a, *ttls)
        await a.confirm()
        assert read(b, ttls[0]) == b"v"


async def test_only_the_peer_whose_clock_is_ahead_is_named(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as (a, _, c):
        gossip_network.set_clock("c", 7200)
        write(a, 3600)
        with pytest.raises(UnconfirmedError) as caught:
            await a.confirm()
        assert list(caught.value.missing) == ["c"]

        gossip_network.set_clock("c", 0)
        write(a, 3600)
        await a.confirm()
        assert read(c, 3600) == b"v"


@pytest.mark.parametrize("ttls", [[1, 3600], [3600, 60]], ids=str)
async def test_a_short_lived_key_does_not_stop_a_revocation(gossip_network, ttls):
    async with gossip_network.clusters("a", "b") as (a, b):
        gossip_network.set_clock("a", -120)
        write(a, *ttls)
        await a.confirm()
        assert read(b, 3600) == b"v"

        write(a, 1)
        a.shared.set("revoked", b"v")
        await a.confirm()
        assert b.shared.get("revoked") == b"v"


async def test_a_slow_response_is_not_taken_for_a_wrong_clock(gossip_network):
    async with gossip_network.clusters("a", "b", state_clock_skew=0.1) as (a, b):
        with gossip_network.slow(0.2):
            write(a, 5)
            await a.confirm()
        assert read(b, 5) == b"v"


async def test_a_wrong_clock_does_not_fail_a_once_only_job(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        gossip_network.set_clock("a", -120)

        async def migrate():
            write(a, 90)
            a.shared.set("schema", b"2")

        await a.run_once("migration", migrate)
        await b.run_once("migration", migrate)
        assert b.shared.get("schema") == b"2"
