"""The timers and the outgoing connections of one member's expiring maps."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.expiring.scripted_peers import Holder
from tests.runtime.world import until
from trio_gossip import LocalProtocolError
from trio_gossip._runtime.expiring.mesh import TICK_SECONDS
from trio_gossip.services._expiring import replica


async def test_an_invalid_key_cannot_be_set_and_deleting_it_does_nothing(nursery, autojump_clock):
    me = await Holder.start(nursery)
    with pytest.raises(LocalProtocolError):
        me.set("")
    me.set("", None)
    assert me.maps.usage() == {}


async def test_keys_that_expire_together_do_not_wait_a_tick_for_each_step(
    nursery, autojump_clock, monkeypatch
):
    monkeypatch.setattr(replica, "EXPIRED_MAX", 1)
    me = await Holder.start(nursery)
    for key in "abcde":
        me.set(key, ttl=1)
    await trio.sleep(1 + 2 * TICK_SECONDS)
    assert me.maps.usage()["m"].keys == 0


async def test_a_member_sleeps_while_no_key_expires(nursery, autojump_clock):
    me = await Holder.start(nursery)
    me.mesh.start()
    await wait_all_tasks_blocked()
    with trio.move_on_after(1) as second:
        await me.mesh.progress.park()  # each step wakes it
    assert second.cancelled_caught


async def test_an_isolated_member_with_its_lease_can_flush(nursery, autojump_clock):
    me = await Holder.start(nursery, quorum=["10.0.0.1"], scan_interval=1)
    for peer in [await me.meet(name) for name in "bcd"]:
        peer.is_silent = True
    await until(lambda: me.engine.is_isolated)
    me.set("k")
    assert await me.maps.flush(1) == ("b", "c", "d")


async def test_a_dial_that_fails_just_as_its_peer_does_leaves_nothing_to_wait_for(
    nursery, autojump_clock
):
    me = await Holder.start(nursery)
    b = await me.meet("b")

    async def fail_with_peer():
        b.fail()
        raise ConnectionRefusedError

    b.dials = [fail_with_peer]
    me.set("k")
    await wait_all_tasks_blocked()
    assert await me.maps.flush(1) == ()


async def test_a_peer_whose_connection_breaks_is_skipped_in_time_without_a_flush(
    nursery, autojump_clock
):
    me = await Holder.start(nursery, floor_stalled=4)
    await me.meet("b")
    me.set("k")
    link = me.link_to("b")
    await trio.sleep(5)
    link.sender.close()
    await trio.sleep(4.5)
    assert me.maps.skipped() == ["b"]


@pytest.mark.parametrize("lagging", ["b", "me"], ids=["a peer", "the store"])
async def test_a_flush_names_whoever_lacks_the_writes_at_its_timeout(
    nursery, autojump_clock, lagging
):
    me = await Holder.start(nursery)
    if lagging == "b":
        await me.meet("b")
    else:
        me.mesh.save = trio.sleep_forever
    me.set("k")
    began = trio.current_time()
    with trio.fail_after(0.5):
        assert await me.maps.flush(0.25) == (lagging,)
    assert trio.current_time() == began + 0.25
