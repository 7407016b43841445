"""For whom a flush or a drain waits, for how long, and whom it reports."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.scripted_cluster import accept
from tests.runtime.topics.scripted import answers, connect, expect, fails
from trio_gossip import LocalProtocolError
from trio_gossip._model.failures import DialFailure, RefusalReason
from trio_gossip._runtime.topics.flush import STALLED_SECONDS
from trio_gossip._runtime.topics.peers import SUBSCRIBES, SUBSCRIBES_TO_NOTHING
from trio_gossip.codec.messages import Refusal, ServiceAnswer
from trio_gossip.services._topics import wire
from trio_gossip_transports._memory.links import STREAM_BUFFER_BYTES

HAS_SUBSCRIPTIONS = answers(ServiceAnswer(SUBSCRIBES))
HAS_NONE = answers(ServiceAnswer(SUBSCRIBES_TO_NOTHING))


async def acknowledge(hub, far):
    await far.stream.send_all(wire.HEADER.pack(wire.END_ACK, 0, hub.publisher.stamp, 0))
    await wait_all_tasks_blocked()


def start_flush(me, size=1):
    """Publish, start a flush, and return a list that gets its result."""
    results = []

    async def flush():
        results.append(await me.cluster.flush_topics())

    me.cluster.publish("t", bytes(size))
    me.nursery.start_soon(flush)
    return results


@pytest.mark.parametrize(
    ("dial", "missing"),
    [
        pytest.param(HAS_NONE, (), id="has no subscriptions"),
        pytest.param(fails(DialFailure.REFUSED), (), id="has closed its port"),
        pytest.param(answers(Refusal(RefusalReason.WRONG_MEMBER, "b")), (), id="lost its port"),
        pytest.param(HAS_SUBSCRIPTIONS, ("a",), id="has subscriptions"),
        pytest.param(fails(DialFailure.UNREACHABLE), ("a",), id="is cut off"),
        pytest.param(answers(Refusal(RefusalReason.BUSY, "busy")), ("a",), id="refuses"),
        pytest.param(answers(), ("a",), id="says nothing"),
    ],
)
@pytest.mark.parametrize("settings", [{"stream_timeout": 0.3}], ids=["briefly"])
async def test_an_unconnected_member_is_reported_unless_it_surely_needs_nothing(
    a, hub, dial, missing
):
    expect(a, dial)
    hub.publish("t", b"1")
    assert await hub.confirm() == missing


async def test_a_flush_of_an_empty_log_reports_nobody(hub):
    assert await hub.confirm() == ()


async def test_a_subscriber_that_has_yet_to_connect_gets_longer_than_a_stalled_one(me, a, hub):
    expect(a, HAS_SUBSCRIPTIONS)
    results = start_flush(me)
    await trio.sleep(STALLED_SECONDS + 0.25)
    await acknowledge(hub, await connect(a))
    assert results == [()]


async def test_a_confirmation_during_the_query_ends_the_flush_at_once(me, a, hub):
    a.dials = [accept]
    results = start_flush(me)
    await acknowledge(hub, await connect(a))
    assert not results
    await a.streams[0].send(ServiceAnswer(SUBSCRIBES))
    assert results == [()]


@pytest.mark.parametrize("takes_marks", [False, True])
async def test_a_flush_gives_up_on_a_subscriber_that_shows_no_progress(me, a, hub, takes_marks):
    a.is_silent = True
    await connect(a, reads=False)
    # Its host still accepts time marks, unless the message has filled the buffer.
    results = start_flush(me, size=1 if takes_marks else 2 * STREAM_BUFFER_BYTES)
    for _ in range(3):
        await trio.sleep(STALLED_SECONDS / 2)
        hub.publisher.tick()
    assert results == [("a",)]


@pytest.mark.parametrize("progress", ["reads", "reconnects"])
async def test_a_flush_waits_for_a_slow_subscriber_with_a_backlog(me, a, hub, progress):
    a.is_silent = True
    far = await connect(a, reads=False)
    for _ in range(4):
        hub.publish("t", bytes(wire.BATCH_BYTES))
        hub.flush()
    results = start_flush(me)
    for _ in range(3):
        await trio.sleep(STALLED_SECONDS / 2)
        if progress == "reads":
            for _ in range(wire.BATCH_BYTES // STREAM_BUFFER_BYTES):
                await far.stream.receive_some()
        else:
            far = await connect(a, reads=False)
    await acknowledge(hub, far)
    assert results == [()]


async def test_a_flush_ends_as_soon_as_its_last_subscriber_leaves(me, a):
    await connect(a)
    results = start_flush(me)
    await wait_all_tasks_blocked()
    a.leave()
    await wait_all_tasks_blocked()
    assert results == [()]


@pytest.mark.parametrize(("has_left", "queries"), [(False, 1), (True, 2)])
async def test_only_a_join_outdates_the_word_that_a_member_subscribes_to_nothing(
    a, hub, has_left, queries
):
    async def dial():
        if has_left:  # its word arrives after its leave
            a.leave()
        return await HAS_NONE()

    expect(a, dial)
    for _ in range(2):
        hub.publish("t", b"1")
        await hub.confirm()
        a.announce(tags={"changed": "yes"})
    assert a.dialled == queries


@pytest.mark.parametrize("state", ["unconnected", "unsent", "being written", "written"])
async def test_a_drain_reports_an_unconfirmed_subscriber_unless_all_was_written(me, a, hub, state):
    expect(a, HAS_SUBSCRIPTIONS)
    a.is_silent = True
    if state == "unsent":
        hub.publisher.accept("a", 1)  # a connection whose writer has not had its turn
    elif state != "unconnected":
        far = await connect(a, reads=False)
        await far.stream.receive_some()
    # After a long message, the end of the log fits the buffer only in part.
    size = STREAM_BUFFER_BYTES - 2 * wire.HEADER.size if state == "being written" else 1
    hub.publish("t", bytes(size))
    await me.features.draining.drain()
    assert me.counters["drain_cut"] == (state != "written")


async def test_work_that_outlasts_the_first_flush_of_a_drain_may_still_publish(me, a, hub):
    expect(a, HAS_NONE)
    calls = ["a call"]
    me.features.draining.add_intake("calls", calls.__len__)
    me.nursery.start_soon(me.features.draining.drain)
    await trio.sleep(0.6 * me.config.drain_timeout)
    hub.publish("t", b"in time")
    calls.clear()
    me.features.draining.wake()
    await wait_all_tasks_blocked()
    with pytest.raises(LocalProtocolError, match="is leaving"):
        hub.publish("t", b"too late")
