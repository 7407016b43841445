"""The receiver of reliable messages and its subscriptions, with the test as the sender."""

import pytest
import trio

from tests.runtime.raw_streams import encoded
from tests.runtime.scripted_cluster import ScriptedCluster
from trio_gossip._model.failures import RefusalReason
from trio_gossip._runtime.messages.receiver import HANDLER_NAME, IDLE_SECONDS, MARK
from trio_gossip.codec._services import QUESTIONS_SERVICE
from trio_gossip.codec.messages import Ask, Refusal, Withdraw
from trio_gossip.services._rpc.channel import Channel, encode_life

TIMEOUT = 2.0
PATIENCE = TIMEOUT / 2


@pytest.fixture
async def me(nursery):
    return await ScriptedCluster.start(nursery, stream_timeout=TIMEOUT)


@pytest.fixture
async def connection(me):
    """Return the sender's end of a message connection."""
    sender = await me.meet("a")
    return await sender.open(QUESTIONS_SERVICE, encode_life(sender.member.life) + MARK)


def message(number):
    return Ask(number, HANDLER_NAME, b"%d" % number)


async def test_an_idle_sender_is_dismissed_and_is_cut_off_if_it_stays(connection, autojump_clock):
    await trio.sleep(2 * IDLE_SECONDS)
    assert connection.is_closed
    assert connection.frames[-1] == Refusal(RefusalReason.BUSY, "the connection was idle")


async def test_a_connection_with_a_stuck_message_is_closed_without_a_dismissal(
    me, autojump_clock, connection
):
    with me.cluster.events(limit=1):
        await connection.send(message(1), message(2))
        await trio.sleep(3 * TIMEOUT)
        assert connection.is_closed
    assert Refusal not in map(type, connection.frames)


async def test_a_message_that_is_withdrawn_just_as_room_appears_breaks_nothing(
    me, autojump_clock, connection, monkeypatch
):
    full = me.cluster.events(limit=1)
    receive_data = Channel.receive_data

    def make_room_at_the_withdrawal(channel, data):
        if data == encoded([Withdraw(2)]):
            full.close()
        receive_data(channel, data)

    monkeypatch.setattr(Channel, "receive_data", make_room_at_the_withdrawal)
    await connection.send(message(1), message(2))
    with me.cluster.events(limit=2) as events, trio.fail_after(PATIENCE / 2):
        await connection.send(Withdraw(2))
        await connection.send(message(3))
        assert (await anext(events)).payload == b"3"


async def test_a_briefly_full_subscription_misses_nothing_although_another_has_room(
    me, autojump_clock, connection
):
    with me.cluster.events(limit=1) as slow, me.cluster.events(limit=2), trio.fail_after(TIMEOUT):
        await connection.send(message(1), message(2))
        assert me.features.subscriptions.missed == 0
        assert [(await anext(slow)).payload for _ in range(2)] == [b"1", b"2"]
