"""When doubts about the state hold back a member's readiness."""

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.scripted_cluster import ScriptedCluster
from tests.runtime.world import until
from trio_gossip import ContactRegained
from trio_gossip._runtime.readiness import Hold
from trio_gossip._runtime.state.hold import StateHold
from trio_gossip.codec._services import STATE_SERVICE
from trio_gossip.codec.messages import ServiceNews
from trio_gossip.services._state.status import CatchUpPhase, PeerStatus
from trio_gossip.services._state.unread import YOUNG_SECONDS
from trio_gossip.services._state.wire import encode_status_message


@pytest.mark.parametrize("case", ["contact regained", "the lease decides", "leaving"])
async def test_regained_contact_costs_readiness_only_if_there_are_writes_to_fetch(nursery, case):
    quorum = ["10.0.0.1"] if case == "the lease decides" else []
    me = await ScriptedCluster.start(nursery, quorum=quorum)
    await me.meet("b")
    if case == "leaving":
        await me.cluster.leave()
    me.feature(StateHold).contact_changed()
    assert (Hold.STATE in me.features.readiness) == (case == "contact regained")


async def test_lost_contact_costs_no_readiness(nursery):
    me = await ScriptedCluster.start(nursery, scan_interval=1)
    for peer in [await me.meet(name) for name in "bcd"]:
        peer.is_silent = True
    await until(lambda: me.engine.is_isolated)
    assert me.features.readiness.is_ready


async def test_regained_contact_with_peers_without_state_costs_no_readiness(world):
    a, _ = await world.cluster_of("ab", wire="serf")
    driver_of(a).publish(ContactRegained())
    assert a.is_ready


async def test_a_member_is_never_ready_between_reading_its_store_and_fetching_the_state(nursery):
    me = await ScriptedCluster.start(nursery)
    await me.meet("b")
    hold = me.feature(StateHold)
    readiness = me.features.readiness
    me.features.state.catch_up.on_store_unreadable()
    hold.missed_writes()
    seen = []
    readiness.listeners.append(lambda: seen.append(readiness.is_ready))
    me.features.state.catch_up.on_store_read()
    hold.update()
    assert set(seen) == {False}


@pytest.mark.parametrize(("seconds", "is_ready"), [(0, False), (YOUNG_SECONDS, True)])
async def test_a_peers_unread_store_holds_a_member_back_only_soon_after_its_start(
    nursery, seconds, is_ready
):
    me = await ScriptedCluster.start(nursery)
    await trio.sleep(seconds)
    b = await me.meet("b")
    status = PeerStatus(phase=CatchUpPhase.FETCHING, is_unread=True)
    b.send(ServiceNews(STATE_SERVICE, encode_status_message(status)))
    assert me.features.readiness.is_ready is is_ready
