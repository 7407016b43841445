"""The timers and the outgoing connections of one member's expiring maps."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.clocks import START
from tests.runtime.expiring.scripted_peers import Holder, peer, wall
from tests.runtime.feature_host import FeatureHost
from trio_gossip import LocalProtocolError
from trio_gossip._runtime.expiring.mesh import TICK_SECONDS, Mesh
from trio_gossip.services._expiring import replica


async def test_an_invalid_key_cannot_be_set_and_deleting_it_does_nothing(nursery, autojump_clock):
    me = Holder(nursery)
    with pytest.raises(LocalProtocolError):
        me.set("")
    me.set("", None)
    assert me.maps.usage() == {}


async def test_keys_that_expire_together_do_not_wait_a_tick_for_each_step(
    nursery, autojump_clock, monkeypatch
):
    monkeypatch.setattr(replica, "EXPIRED_MAX", 1)
    me = Holder(nursery)
    for key in "abcde":
        me.set(key, ttl=1)
    await trio.sleep(1 + 2 * TICK_SECONDS)
    assert me.maps.usage()["m"].keys == 0


async def test_a_member_sleeps_while_no_key_expires(nursery, autojump_clock):
    host = FeatureHost(nursery)
    steps = []
    Mesh(host, wall, host.readiness, steps.append).start()
    await trio.sleep(1)
    assert len(steps) == 1


async def test_an_isolated_member_with_its_lease_can_flush(nursery, autojump_clock):
    me = Holder(nursery, quorum=["10.0.0.1"])
    me.meet(peer("b"))
    me.set("k")
    me.engine.is_isolated = True
    assert await me.maps.flush(1) == ("b",)


async def test_a_dial_that_fails_just_as_its_peer_does_leaves_nothing_to_wait_for(
    nursery, autojump_clock
):
    me = Holder(nursery)

    async def fail_with_peer(address, name):
        me.lose(name)
        raise ConnectionRefusedError

    me.transport.open_stream = fail_with_peer
    me.meet(peer("b"))
    me.set("k")
    await wait_all_tasks_blocked()
    assert await me.maps.flush(1) == ()


async def test_a_peer_whose_connection_breaks_is_skipped_in_time_without_a_flush(
    nursery, autojump_clock
):
    me = Holder(nursery, floor_stalled=4)
    me.meet(peer("b"))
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
    me = Holder(nursery)
    if lagging == "b":
        me.meet(peer("b"))
    else:
        me.mesh.save = trio.sleep_forever
    me.set("k")
    with trio.fail_after(0.5):
        assert await me.maps.flush(0.25) == (lagging,)
    assert trio.current_time() == START + 0.25
