"""``forget``, which ends the alerts about a member, against peers that the test plays."""

from functools import partial

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.scripted_calls import LOST, Failure, call, serve_calls
from tests.runtime.scripted_cluster import ScriptedCluster
from tests.runtime.world import until
from trio_gossip import LocalProtocolError
from trio_gossip._api.diagnostics import FORGET, FORGET_SECONDS, FORGETTING_MAX
from trio_gossip._model.failures import Outcome


@pytest.fixture
async def me(nursery):
    """Return the member ``a``, which lists ``zoë`` and ``y`` as gone."""
    me = await ScriptedCluster.start(nursery, "a")
    for name in ("zoë", "y"):
        me.add(name, capabilities=0).leave()
    return me


def add_peer(me, name, response=b"forgotten", seconds=0):
    """Add a peer. Return a list that gets the time and the payload of each call of ``FORGET``."""

    async def respond(request):
        assert request.name == FORGET
        calls.append((trio.current_time(), request.payload.decode()))
        await trio.sleep(seconds)
        return response

    calls = []
    me.add(name, capabilities=0).serve = partial(serve_calls, respond)
    return calls


def listed(member):
    return {entry.member.name for entry in member.gone()}


async def test_each_member_says_whether_it_listed_the_name_and_keeps_its_other_names(me):
    calls = add_peer(me, "b")
    add_peer(me, "c", b"")
    assert await me.cluster.forget("zoë") == {"a": True, "b": True, "c": False}
    assert listed(me.cluster) == {"y"}
    assert await me.cluster.forget("zoë") == {"a": False, "b": True, "c": False}
    assert [name for _, name in calls] == ["zoë", "zoë"]


async def test_a_member_tells_a_peer_whether_it_listed_the_name_and_keeps_its_other_names(me):
    assert await call(me, "b", FORGET, "zoë".encode()) == b"forgotten"
    assert await call(me, "b", FORGET, "zoë".encode()) == b""
    assert listed(me.cluster) == {"y"}


async def test_a_peer_is_none_if_it_refuses_or_is_not_reached(me):
    add_peer(me, "busy", Failure(Outcome.BUSY, "refused"))
    add_peer(me, "down", LOST)
    add_peer(me, "slow", seconds=FORGET_SECONDS - 0.1)
    add_peer(me, "stuck", seconds=FORGET_SECONDS + 0.1)
    assert await me.cluster.forget("y") == {
        "a": True,
        "busy": None,
        "down": None,
        "slow": True,
        "stuck": None,
    }


async def test_a_call_beyond_the_limit_waits_for_its_turn_and_gets_the_whole_timeout(me):
    peers = [
        add_peer(me, f"peer-{number}", seconds=FORGET_SECONDS - 1)
        for number in range(FORGETTING_MAX + 1)
    ]
    assert set((await me.cluster.forget("y")).values()) == {True}
    starts = [at for calls in peers for at, _ in calls]
    assert starts.count(min(starts)) == FORGETTING_MAX


@pytest.mark.parametrize("wire", ["memberlist", "serf"])
async def test_on_another_wire_no_peer_is_called_and_no_handler_is_offered(world, wire):
    a, b, z = await world.cluster_of("abz", wire=wire)
    await z.leave()
    await until(lambda: listed(a) == listed(b) == {"z"})
    assert await a.forget("z") == {"a": True}
    assert (listed(a), listed(b)) == (set(), {"z"})
    assert FORGET not in driver_of(a).features.rpc_server.by_name


async def test_an_active_member_and_an_invalid_name_are_refused_and_nobody_forgets_them(me):
    calls = add_peer(me, "b")
    for name, message in {"a": "a is active", "b": "b is active", "": "the name "}.items():
        with pytest.raises(LocalProtocolError, match=message):
            await me.cluster.forget(name)
    assert calls == []
