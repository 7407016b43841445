"""The owners that one call of ``ask_owner`` tries, and the error when none of them takes it."""

import pytest
import trio

from tests.runtime.rpc.scripts import Script, refused, unreachable
from tests.runtime.scripted_cluster import ScriptedCluster
from tests.runtime.world import host_of, until
from trio_gossip import PeerUnreachableError, QuestionRefusedError
from trio_gossip._runtime.rpc.owner import MOVE_SECONDS, REDIAL_SECONDS, OwnerRouter


def router(client, script, *, quorum=None):
    """Return a router of the member "a". The key's owners are the script's names, in order."""
    return OwnerRouter(
        client,
        lambda count: script.names[:count],
        script.ask,
        again=False,
        is_patient=False,
        quorum=quorum,
    )


@pytest.fixture
async def voter(nursery):
    """Return a member that holds a lease from itself, "b" and "c"."""
    hosts = {name: host_of(name) for name in "abc"}
    me = await ScriptedCluster.start(nursery, "a", host=hosts["a"], quorum=list(hosts.values()))
    for name in "bc":
        await me.meet(name, host=hosts[name])
    await until(me.features.readiness.has_lease)
    return me


async def ask_an_owner_that_catches_up(me):
    script = Script(b=[refused("not ready"), b"done"])
    return await router(me.features.rpc_client, script, quorum=me.features.quorum).ask()


async def test_calls_do_not_pile_up_in_the_minority_of_a_partition(voter, autojump_clock):
    for peer in voter.peers.values():
        peer.is_silent = True
    await until(lambda: voter.features.quorum.is_outvoted, step=1)
    with pytest.raises(QuestionRefusedError, match="no quorum"):
        await ask_an_owner_that_catches_up(voter)


async def test_a_call_in_the_majority_waits_for_an_owner_to_catch_up(voter, autojump_clock):
    assert await ask_an_owner_that_catches_up(voter) == b"done"


async def test_a_busy_owner_keeps_its_key(client, autojump_clock):
    with pytest.raises(QuestionRefusedError, match="busy"):
        await router(client, Script(b=[refused("busy"), b"b"], c=[b"c"])).ask()


@pytest.mark.parametrize("error", [refused("busy"), unreachable()], ids=["busy", "unreachable"])
async def test_a_call_follows_a_key_that_has_moved_without_a_pause(client, autojump_clock, error):
    async def lose_the_key(_claim):
        script.names.reverse()
        raise error

    script = Script(b=[lose_the_key], c=[b"c"])
    with trio.fail_after(REDIAL_SECONDS / 2):
        assert await router(client, script).ask() == b"c"


async def test_an_unreachable_owner_is_redialled_at_a_pace_and_not_for_ever(client, autojump_clock):
    script = Script(b=[unreachable()])
    with pytest.raises(PeerUnreachableError):
        await router(client, script).ask()
    assert len(script.asked) == 1 + MOVE_SECONDS / REDIAL_SECONDS


async def test_a_first_attempt_that_may_have_run_elsewhere_is_not_repeated(client, autojump_clock):
    call = router(client, Script(b=[b"again"]))
    with pytest.raises(PeerUnreachableError):
        await call.resume_after("b", unreachable(may_have_begun=True))


async def test_a_draining_owner_sends_its_own_calls_where_the_others_do(me, client, autojump_clock):
    await me.features.draining.drain()
    assert await router(client, Script(a=[b"a"], b=[b"b"])).ask() == b"b"


@pytest.mark.parametrize("first", ["no handler", "unsupported"])
async def test_a_shortage_during_a_deploy_does_not_look_like_a_mistake_in_the_program(
    client, autojump_clock, first
):
    with pytest.raises(QuestionRefusedError) as caught:
        await router(client, Script(b=[refused(first)], c=[refused("leaving")])).ask()
    assert caught.value.reason == "leaving"


async def test_a_missing_handler_does_not_look_like_a_missing_owner(client, autojump_clock):
    script = Script(b=[refused("no handler")], c=[refused("unsupported")])
    with pytest.raises(QuestionRefusedError) as caught:
        await router(client, script).ask()
    assert caught.value.reason == "no handler"


async def test_a_call_without_a_tag_does_not_blame_one(client, autojump_clock):
    with pytest.raises(QuestionRefusedError, match=r"^the key has no owner$"):
        await router(client, Script()).ask()
