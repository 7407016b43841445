"""Which acks count for a lease, and from when."""

from functools import partial

import pytest
import trio

from tests.clocks import START
from tests.runtime.quorum.test_quorum import HOSTS, LEASE, site
from tests.runtime.scripted_cluster import ScriptedCluster
from trio_gossip import PeerUnreachableError
from trio_gossip.codec.messages import Ack, Ping


@pytest.mark.long
@pytest.mark.parametrize(
    ("round_trip", "settings", "keeps_lease"),
    [
        (0.6, {}, True),
        (1.4, {}, True),
        (1.6, {}, False),
        (1.8, {"probe_timeout": 2, "probe_interval": 3}, True),
        (2.2, {"probe_timeout": 2, "probe_interval": 3}, False),
    ],
)
async def test_a_slow_link_keeps_the_lease_up_to_a_bound(
    gossip_network, round_trip, settings, keeps_lease
):
    async with site(gossip_network, (1, 1), HOSTS[:1], **settings) as members:
        with gossip_network.slow(round_trip / 2):
            await gossip_network.run_for(LEASE)
            for _ in range(20):
                assert members["b0"].is_ready == keeps_lease
                await gossip_network.run_for(0.5)


@pytest.mark.long
async def test_a_programs_ping_keeps_its_timeout(gossip_network):
    async with site(gossip_network, (1, 1), HOSTS[:1]) as members:
        with gossip_network.slow(0.3), pytest.raises(PeerUnreachableError, match=r"within 0\.5 s"):
            await members["b0"].ping(members["a0"].local.name)


async def hold_lease(nursery):
    """Get a lease at START. Return the readiness, and each ping's ack by its seconds since then."""

    def keep_ack(message):
        if isinstance(message, Ping):
            acks[trio.current_time() - START] = partial(peer.send, Ack(message.sequence))

    acks = {}
    me = await ScriptedCluster.start(nursery, host=HOSTS[1], quorum=HOSTS[:1])
    peer = me.add("a", host=HOSTS[0], capabilities=0)
    peer.receive = keep_ack
    await trio.sleep(0.1)
    acks[0]()
    return me.features.readiness, acks


@pytest.mark.parametrize(("delay", "ends_at"), [(1.4, 1 + LEASE), (1.6, LEASE)])
async def test_only_a_timely_ack_extends_the_lease_at_once_and_from_its_ping(
    nursery, autojump_clock, delay, ends_at
):
    readiness, acks = await hold_lease(nursery)
    await trio.sleep_until(START + 1 + delay - 0.2)
    autojump_clock.jump(0.2)  # a pause, in which the ping does not time out
    acks[1]()
    assert readiness.lease_ends_at == START + ends_at


async def test_an_ack_does_not_hide_that_the_lease_has_ended_in_a_pause(nursery, autojump_clock):
    readiness, acks = await hold_lease(nursery)
    await trio.sleep_until(START + 2.6)
    autojump_clock.jump(0.5)
    acks[2.5]()
    assert not readiness.is_ready
    await trio.sleep(LEASE / 2 - 0.1)
    assert not readiness.is_ready
    await trio.sleep(0.2)
    assert readiness.is_ready
