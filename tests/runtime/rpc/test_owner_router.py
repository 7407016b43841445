"""The owners that one call of ``ask_owner`` tries, and the error when none of them takes it."""

from types import SimpleNamespace

import pytest
import trio

from tests.runtime.rpc.hosts import LoneHost, client_of
from tests.runtime.rpc.scripts import Script, refused, unreachable
from trio_gossip import PeerUnreachableError, QuestionRefusedError
from trio_gossip._runtime.rpc.owner import MOVE_SECONDS, REDIAL_SECONDS, OwnerRouter
from trio_gossip.services._rpc.slots import Slots


def router(nursery, script, *, quorum=None, is_draining=False):
    """Return a router of the member "a". The key's owners are the script's names, in order."""
    host = LoneHost(nursery)
    slots = Slots(1, host.bump)
    slots.set_closed(is_draining)
    return OwnerRouter(
        client_of(host, slots),
        lambda count: script.names[:count],
        script.ask,
        again=False,
        has_timeout=False,
        quorum=quorum,
    )


def quorum(*, is_outvoted):
    return SimpleNamespace(is_outvoted=is_outvoted, describe_lapse=lambda: "no quorum")


async def test_calls_do_not_pile_up_in_the_minority_of_a_partition(nursery, autojump_clock):
    script = Script(b=[refused("not ready"), b"done"])
    with pytest.raises(QuestionRefusedError, match="no quorum"):
        await router(nursery, script, quorum=quorum(is_outvoted=True)).ask()


async def test_a_call_in_the_majority_waits_for_an_owner_to_catch_up(nursery, autojump_clock):
    script = Script(b=[refused("not ready"), b"done"])
    assert await router(nursery, script, quorum=quorum(is_outvoted=False)).ask() == b"done"


async def test_a_busy_owner_keeps_its_key(nursery, autojump_clock):
    with pytest.raises(QuestionRefusedError, match="busy"):
        await router(nursery, Script(b=[refused("busy"), b"b"], c=[b"c"])).ask()


@pytest.mark.parametrize("error", [refused("busy"), unreachable()], ids=["busy", "unreachable"])
async def test_a_call_follows_a_key_that_has_moved_without_a_pause(nursery, autojump_clock, error):
    async def lose_the_key(_claim):
        script.names.reverse()
        raise error

    script = Script(b=[lose_the_key], c=[b"c"])
    with trio.fail_after(REDIAL_SECONDS / 2):
        assert await router(nursery, script).ask() == b"c"


async def test_an_unreachable_owner_is_redialled_at_a_pace_and_not_for_ever(
    nursery, autojump_clock
):
    script = Script(b=[unreachable()])
    with pytest.raises(PeerUnreachableError):
        await router(nursery, script).ask()
    assert len(script.asked) == 1 + MOVE_SECONDS / REDIAL_SECONDS


async def test_a_first_attempt_that_may_have_run_elsewhere_is_not_repeated(nursery, autojump_clock):
    call = router(nursery, Script(b=[b"again"]))
    with pytest.raises(PeerUnreachableError):
        await call.resume_after("b", unreachable(may_have_begun=True))


async def test_a_draining_owner_sends_its_own_calls_where_the_others_do(nursery, autojump_clock):
    assert await router(nursery, Script(a=[b"a"], b=[b"b"]), is_draining=True).ask() == b"b"


@pytest.mark.parametrize("first", ["no handler", "unsupported"])
async def test_a_shortage_during_a_deploy_does_not_look_like_a_mistake_in_the_program(
    nursery, autojump_clock, first
):
    with pytest.raises(QuestionRefusedError) as caught:
        await router(nursery, Script(b=[refused(first)], c=[refused("leaving")])).ask()
    assert caught.value.reason == "leaving"


async def test_a_missing_handler_does_not_look_like_a_missing_owner(nursery, autojump_clock):
    script = Script(b=[refused("no handler")], c=[refused("unsupported")])
    with pytest.raises(QuestionRefusedError) as caught:
        await router(nursery, script).ask()
    assert caught.value.reason == "no handler"


async def test_a_call_without_a_tag_does_not_blame_one(nursery, autojump_clock):
    with pytest.raises(QuestionRefusedError, match=r"^the key has no owner$"):
        await router(nursery, Script()).ask()
