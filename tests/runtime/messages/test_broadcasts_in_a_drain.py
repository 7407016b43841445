"""What a drain does with posted, queued and unfetched broadcasts. The test steps the engine."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.engine.bench import UNPROBED, settled
from tests.engine.messaging.fetches import LONG, fetch_from
from trio_gossip._runtime.flush import SILENCE_SECONDS
from trio_gossip._runtime.messages.broadcasts import DrainBroadcasts
from trio_gossip._runtime.messages.posting import PostedMessages
from trio_gossip.codec.messages import Dead, UserMessage

GOSSIP_SECONDS = 3.0
"""Engine time in which all copies of a broadcast are sent."""


class Leaver:
    """The host and the drain of a member with one peer, ``a``."""

    def __init__(self):
        self.bench = settled("a", **UNPROBED)
        self.engine = self.bench.engine
        self.stopped = False
        self.waiting = trio.lowlevel.ParkingLot()
        self.listeners = []
        self.is_flushed = False

    def turn(self, call):
        self.bench.handle_outputs(call(now=self.bench.now))

    def add_listener(self, set_closed):
        self.listeners.append(set_closed)

    def add_output(self, kind, count, flush):
        """Register nothing, since the test starts the flush."""

    async def flush(self):
        await DrainBroadcasts(self, self).flush()
        self.is_flushed = True

    async def wake(self):
        self.waiting.unpark_all()
        await wait_all_tasks_blocked()


def posted_by(leaver):
    return PostedMessages(leaver, leaver, state=None, wall=None)  # no write is posted


async def flushing(nursery, *payloads):
    """Return a member whose flush waits for broadcasts with these payloads."""
    leaver = Leaver()
    for payload in payloads:
        leaver.bench.do("broadcast", payload)
    nursery.start_soon(leaver.flush)
    await wait_all_tasks_blocked()
    assert not leaver.is_flushed
    return leaver


async def test_a_flush_ends_when_its_broadcasts_are_gossiped_and_ignores_later_ones(
    autojump_clock, nursery
):
    leaver = await flushing(nursery, b"x")
    leaver.bench.wait(GOSSIP_SECONDS)
    leaver.bench.do("broadcast", b"later")
    await leaver.wake()
    assert leaver.is_flushed


@pytest.mark.parametrize("payload", [b"x", LONG], ids=["short", "long"])
async def test_a_flush_ends_when_the_last_peer_leaves(autojump_clock, nursery, payload):
    leaver = await flushing(nursery, payload)
    leaver.bench.receive("a", Dead(1, "a", "a"))
    await leaver.wake()
    assert leaver.is_flushed


async def test_a_flush_waits_for_a_peer_that_keeps_fetching(autojump_clock, nursery):
    leaver = await flushing(nursery, LONG, LONG)
    leaver.bench.wait(GOSSIP_SECONDS)
    await leaver.wake()
    for counter in (1, 2):
        await trio.sleep(0.75 * SILENCE_SECONDS)
        assert not leaver.is_flushed
        fetch_from(leaver.bench, counter)
        await leaver.wake()
    assert leaver.is_flushed


async def test_turns_without_a_fetch_do_not_prolong_a_flush(autojump_clock, nursery):
    leaver = await flushing(nursery, LONG)
    leaver.bench.wait(GOSSIP_SECONDS)
    for _ in range(2):
        await leaver.wake()
        await trio.sleep(0.75 * SILENCE_SECONDS)
    assert leaver.is_flushed


async def test_a_posted_message_that_a_drain_overtakes_is_sent_once_and_without_an_error(
    autojump_clock, caplog
):
    leaver = Leaver()
    scheduled = []
    assert posted_by(leaver).send(scheduled.append, "a", b"x")
    [set_closed] = leaver.listeners
    set_closed(True)
    assert leaver.bench.messages(UserMessage)
    [run_posted] = scheduled
    run_posted()
    assert leaver.bench.messages(UserMessage) == [UserMessage("me", b"x")]
    assert not caplog.records


async def test_messages_are_posted_again_after_an_abandoned_leave(autojump_clock):
    leaver = Leaver()
    posted = posted_by(leaver)
    [set_closed] = leaver.listeners
    for is_closed in (True, False):
        set_closed(is_closed)
        assert posted.send(lambda _call: None, "a", b"x") is not is_closed
