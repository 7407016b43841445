"""The receiver of reliable messages and its subscriptions, with the test as the sender."""

from types import SimpleNamespace

import trio
from trio.testing import memory_stream_pair, wait_all_tasks_blocked

from tests.runtime.feature_host import FeatureHost
from tests.runtime.raw_streams import encoded, frames_in, read_all
from trio_gossip._model.failures import RefusalReason
from trio_gossip._runtime.messages.receiver import HANDLER_NAME, IDLE_SECONDS, MessageReceiver
from trio_gossip._runtime.subscription import Reader, Subscriptions
from trio_gossip._runtime.unread import UnreadMessages
from trio_gossip.codec.messages import Ask, Refusal, Withdraw

TIMEOUT = 2.0
PATIENCE = 1.0


class Connection:
    """A message connection that is being served. ``stream`` is the sender's end."""

    def __init__(self, nursery):
        self.stream, self.served_stream = memory_stream_pair()
        host = FeatureHost(nursery, stream_timeout=TIMEOUT)
        unread = UnreadMessages(host, SimpleNamespace(is_starting=False))
        self.subscriptions = Subscriptions(host, unread, PATIENCE)
        nursery.start_soon(self._serve, MessageReceiver(host, self.subscriptions))

    async def _serve(self, receiver):
        async with self.served_stream:
            await receiver.serve("a", self.served_stream)

    def events(self, limit):
        return self.subscriptions.add((), 0, limit, Reader.PROGRAM)

    async def send(self, *frames):
        await self.stream.send_all(encoded(frames))
        await wait_all_tasks_blocked()


def message(number):
    return Ask(number, HANDLER_NAME, b"%d" % number)


async def test_an_idle_sender_is_dismissed_and_is_cut_off_if_it_stays(autojump_clock, nursery):
    connection = Connection(nursery)
    with trio.fail_after(2 * IDLE_SECONDS):
        frames = frames_in(await read_all(connection.stream))
    assert frames[-1] == Refusal(RefusalReason.BUSY, "the connection was idle")


async def test_a_connection_with_a_stuck_message_is_closed_without_a_dismissal(
    autojump_clock, nursery
):
    connection = Connection(nursery)
    with connection.events(limit=1), trio.fail_after(3 * TIMEOUT):
        await connection.send(message(1), message(2))
        frames = frames_in(await read_all(connection.stream))
    assert Refusal not in map(type, frames)


async def test_a_message_that_is_withdrawn_just_as_room_appears_breaks_nothing(
    autojump_clock, nursery
):
    connection = Connection(nursery)
    full = connection.events(limit=1)
    receive_some = connection.served_stream.receive_some

    async def make_room_at_the_withdrawal(max_bytes=None):
        data = await receive_some(max_bytes)
        if data == encoded([Withdraw(2)]):
            full.close()
        return data

    connection.served_stream.receive_some = make_room_at_the_withdrawal
    await connection.send(message(1), message(2))
    with connection.events(limit=2) as events, trio.fail_after(PATIENCE / 2):
        await connection.send(Withdraw(2))
        await connection.send(message(3))
        assert (await anext(events)).payload == b"3"


async def test_a_briefly_full_subscription_misses_nothing_although_another_has_room(
    autojump_clock, nursery
):
    connection = Connection(nursery)
    with connection.events(limit=1) as slow, connection.events(limit=2), trio.fail_after(TIMEOUT):
        await connection.send(message(1), message(2))
        assert connection.subscriptions.missed == 0
        assert [(await anext(slow)).payload for _ in range(2)] == [b"1", b"2"]
