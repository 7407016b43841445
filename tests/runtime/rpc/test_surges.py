"""The adaptive limit in a server, whose scripted caller withdraws calls at their deadline."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.rpc.late_calls import ANSWERED, TIMEOUT, Stage
from trio_gossip._model.failures import Outcome
from trio_gossip._runtime.rpc import server as server_module
from trio_gossip._runtime.rpc.crowd import Crowd
from trio_gossip.codec.messages import Withdraw
from trio_gossip.services._rpc.slots import ANSWERS_DEFAULT


async def play_surge(me, monkeypatch, limit, *, withdrawn_after=TIMEOUT):
    """Have two calls answered and most of the next twenty withdrawn. Return the next response."""

    async def work(_question):
        stage.runs += 1
        await trio.sleep(1000 if 2 < stage.runs <= 22 else 0.1)

    stage = Stage(me)
    monkeypatch.setattr(server_module, "monotonic", lambda: stage.now)
    monkeypatch.setattr(Crowd, "is_computing", lambda _: True)
    stage.server.add("work", work, limit)
    await stage.connect()
    await stage.send_burst(2)
    await trio.sleep(1)
    await stage.send_burst(20)
    await trio.sleep(withdrawn_after)
    stage.now += withdrawn_after
    await stage.peer.send(*[Withdraw(800 + 8 * index) for index in range(10, 20)])
    await wait_all_tasks_blocked()
    return await stage.call(waited=0)


async def test_the_surplus_is_refused_as_busy_with_a_warning(me, monkeypatch, autojump_clock):
    assert await play_surge(me, monkeypatch, None) == (Outcome.BUSY, b"busy with 'work'")
    (warning,) = me.warnings
    assert "this member is overloaded: calls of 'work' time out" in warning


@pytest.mark.parametrize("limit", [100, ANSWERS_DEFAULT])
async def test_an_explicit_limit_stays_fixed(me, monkeypatch, autojump_clock, limit):
    assert await play_surge(me, monkeypatch, limit) == ANSWERED


async def test_calls_that_are_cancelled_early_are_no_timeouts(me, monkeypatch, autojump_clock):
    assert await play_surge(me, monkeypatch, None, withdrawn_after=1) == ANSWERED
