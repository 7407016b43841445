"""What a leaving member hands over, how long it waits for its peers, and when it warns."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.expiring.scripted_peers import Holder
from trio_gossip._runtime.expiring.hand_over import DrainExpiring
from trio_gossip._runtime.flush import SILENCE_SECONDS
from trio_gossip._runtime.readiness import Hold
from trio_gossip.services._expiring.channels import MemberReport


async def leaving(nursery, *peers):
    """Return a member that replicates and has begun to leave, and its drain."""
    me = await Holder.start(nursery)
    me.mesh.start()
    for name in peers:
        await me.meet(name)
    drain = DrainExpiring(me.driver, me.mesh, me.readiness)
    me.readiness.set_leaving(True)
    return me, drain


async def confirm(me, name, says=0):
    await wait_all_tasks_blocked()
    me.link_to(name, says).compare()


@pytest.mark.parametrize(
    ("says", "warnings"),
    [(MemberReport.LEAVING, 1), (MemberReport.LEAVING | MemberReport.STORED, 0)],
)
async def test_a_peer_that_leaves_too_keeps_the_keys_only_with_a_store(
    nursery, autojump_clock, says, warnings
):
    me, drain = await leaving(nursery, "b")
    me.set("k")
    nursery.start_soon(confirm, me, "b", says)
    await drain.flush()
    assert me.counters["expiring_last_copy"] == warnings


async def test_each_drain_hands_all_records_over_once(nursery, autojump_clock):
    me, drain = await leaving(nursery)
    me.set("k")
    await drain.flush()
    me.readiness.set(Hold.UNRESPONSIVE, "busy")
    assert drain.count() == 0
    me.readiness.set_leaving(False)
    me.readiness.set_leaving(True)
    assert drain.count() == 1


@pytest.mark.parametrize(("peers", "count"), [([], 0), (["b"], 1)])
async def test_a_member_without_records_drains_only_to_tell_its_peers(
    nursery, autojump_clock, peers, count
):
    _, drain = await leaving(nursery, *peers)
    assert drain.count() == count


@pytest.mark.parametrize(("value", "warnings"), [(b"v", 1), (None, 0)])
async def test_a_drain_warns_once_of_a_live_key_and_never_of_a_deletion(
    nursery, autojump_clock, value, warnings
):
    me, drain = await leaving(nursery)
    me.set("k", value)
    await drain.flush()
    await drain.flush()
    assert me.counters["expiring_last_copy"] == warnings


async def test_a_silent_peer_hardly_delays_a_member_that_has_an_heir(nursery, autojump_clock):
    me, drain = await leaving(nursery, "heir", "silent")
    me.set("k")
    nursery.start_soon(confirm, me, "heir")
    with trio.fail_after(SILENCE_SECONDS / 2):
        await drain.flush()
    assert not me.counters["expiring_last_copy"]


async def test_a_hand_over_outlasts_a_long_transfer(nursery, autojump_clock):
    me, drain = await leaving(nursery, "slow")
    me.set("k")
    link = me.link_to("slow")

    async def receive_slowly():
        for _ in range(4):
            await trio.sleep(SILENCE_SECONDS / 2)
            link.sender.chunks += 1
            me.mesh.advance()
        link.compare()

    nursery.start_soon(receive_slowly)
    await drain.flush()
    assert not me.counters["expiring_last_copy"]


async def test_a_hand_over_to_a_silent_peer_ends_however_busy_the_member_is(
    nursery, autojump_clock
):
    me, drain = await leaving(nursery, "silent")
    me.set("k")

    async def keep_busy():
        while True:
            await trio.sleep(SILENCE_SECONDS / 2)
            me.mesh.advance()

    nursery.start_soon(keep_busy)
    with trio.fail_after(2 * SILENCE_SECONDS):
        await drain.flush()
    assert me.counters["expiring_last_copy"] == 1
