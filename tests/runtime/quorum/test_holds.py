"""The holds of one member, and the addresses that its quorum takes for its own host."""

import pytest
import trio

from tests.runtime.scripted_cluster import ScriptedCluster
from trio_gossip._runtime.readiness import Hold

LEASE = 3.0


@pytest.mark.parametrize(
    ("own", "listed", "is_ready"),
    [
        ("10.0.0.1", "127.0.1.1", True),
        ("10.0.0.1", "10.0.0.2", False),
        ("127.0.0.1", "127.0.1.1", False),
    ],
)
async def test_a_member_votes_for_a_loopback_address_only_if_it_runs_elsewhere(
    nursery, autojump_clock, own, listed, is_ready
):
    me = await ScriptedCluster.start(nursery, host=own, quorum=[listed])
    await trio.sleep(2 * LEASE)
    assert me.cluster.is_ready == is_ready


async def test_a_member_catches_up_once_for_a_lease_and_before_it_serves(nursery, autojump_clock):
    me = await ScriptedCluster.start(nursery, quorum=["10.0.0.1"])
    was_ready = []
    me.features.expiring.mesh.catch_up = lambda witnesses: was_ready.append(me.cluster.is_ready)
    await trio.sleep(3 * LEASE)
    assert was_ready == [False]


async def test_a_lease_does_not_make_a_member_ready_that_is_still_catching_up(
    nursery, autojump_clock
):
    me = await ScriptedCluster.start(nursery, quorum=["10.0.0.1"])
    readiness = me.features.readiness
    me.features.expiring.mesh.catch_up = lambda witnesses: readiness.set(Hold.STATE, "fetching")
    await trio.sleep(2 * LEASE)
    assert readiness.has_lease() is True
    assert me.cluster.is_ready is False


async def test_a_member_that_has_stopped_is_not_ready(nursery):
    me = await ScriptedCluster.start(nursery)
    assert me.cluster.is_ready
    await me.stop()
    assert not me.cluster.is_ready


@pytest.mark.parametrize(
    ("hold", "seconds"), [(Hold.JOINING, 0), (Hold.REFUSED, 0), (Hold.STATE, 10)]
)
async def test_a_member_is_established_only_since_it_has_its_cluster(
    nursery, autojump_clock, hold, seconds
):
    me = await ScriptedCluster.start(nursery)
    readiness = me.features.readiness
    readiness.set(hold, "held")
    await trio.sleep(10)
    readiness.set(hold, None)
    assert readiness.established_seconds == seconds


async def test_an_unread_store_is_blamed_only_once_the_join_has_not_made_up_for_it(nursery):
    me = await ScriptedCluster.start(nursery)
    readiness = me.features.readiness
    readiness.set(Hold.STORE, "unread")
    readiness.set(Hold.JOINING, "joining")
    assert readiness.cause == "joining"
    readiness.set(Hold.JOINING, None)
    assert readiness.cause == "unread"


async def test_the_quorum_takes_no_step_once_its_member_has_stopped(nursery, autojump_clock):
    me = await ScriptedCluster.start(nursery, quorum=["10.0.0.2"])
    await trio.sleep(LEASE)
    me.driver.stopped = True  # as the kit's crash does, before the tasks are cancelled
    # Such a step cannot move the deadline, so it would repeat for ever and stop virtual time.
    me.features.quorum._step = lambda: pytest.fail("the quorum goes on")
    me.features.quorum.contact_changed()  # wakes it before the driver has noticed the stop
    await trio.sleep(3 * LEASE)
