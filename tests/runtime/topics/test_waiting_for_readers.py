"""For whom a flush or a drain waits, for how long, and whom it reports."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.topics.scripted import answers, fails
from trio_gossip import LocalProtocolError, MemberJoined, MemberLeft, MemberUpdated
from trio_gossip._model.failures import DialFailure, RefusalReason
from trio_gossip._runtime.topics.flush import STALLED_SECONDS
from trio_gossip._runtime.topics.peers import SUBSCRIBES, SUBSCRIBES_TO_NOTHING
from trio_gossip.codec.messages import Refusal, ServiceAnswer
from trio_gossip.services._topics import wire

HAS_SUBSCRIPTIONS = answers(ServiceAnswer(SUBSCRIBES))
HAS_NONE = answers(ServiceAnswer(SUBSCRIBES_TO_NOTHING))


def connect(host):
    """Return a new connection of ``a``, whose data stays unsent until the test takes it."""
    reader, _ = host.hub.publisher.accept("a", 1)
    return reader


def acknowledge(host):
    publisher = host.hub.publisher
    publisher.readers["a"].receive_data(wire.HEADER.pack(wire.END_ACK, 0, publisher.stamp, 0))


def start_flush(host):
    """Publish, start a flush, and return a list that gets its result."""
    results = []

    async def flush():
        results.append(await host.hub.confirm())

    host.hub.publish("t", b"1")
    host.nursery.start_soon(flush)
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
async def test_an_unconnected_member_is_reported_unless_it_surely_needs_nothing(
    host, dial, missing
):
    host.config.stream_timeout = 0.3
    host.dials = [dial]
    host.hub.publish("t", b"1")
    assert await host.hub.confirm() == missing


async def test_a_flush_of_an_empty_log_reports_nobody(host):
    assert await host.hub.confirm() == ()


async def test_a_subscriber_that_has_yet_to_connect_gets_longer_than_a_stalled_one(host):
    host.dials = [HAS_SUBSCRIPTIONS]
    results = start_flush(host)
    await trio.sleep(STALLED_SECONDS + 0.25)
    connect(host)
    acknowledge(host)
    await wait_all_tasks_blocked()
    assert results == [()]


async def test_a_confirmation_during_the_query_ends_the_flush_at_once(host):
    async def confirms_meanwhile():
        connect(host)
        acknowledge(host)
        return await HAS_SUBSCRIPTIONS()

    host.dials = [confirms_meanwhile]
    results = start_flush(host)
    await wait_all_tasks_blocked()
    assert results == [()]


@pytest.mark.parametrize("takes_marks", [False, True])
async def test_a_flush_gives_up_on_a_subscriber_that_shows_no_progress(host, takes_marks):
    reader = connect(host)
    if takes_marks:  # its host still accepts them
        reader.wake = reader.data_to_send
    results = start_flush(host)
    for _ in range(3):
        await trio.sleep(STALLED_SECONDS / 2)
        host.hub.publisher.tick()
    assert results == [("a",)]


@pytest.mark.parametrize("progress", ["reads", "reconnects"])
async def test_a_flush_waits_for_a_slow_subscriber_with_a_backlog(host, progress):
    reader = connect(host)
    results = start_flush(host)
    for _ in range(3):
        await trio.sleep(STALLED_SECONDS / 2)
        if progress == "reads":
            reader.data_to_send()
            reader.mark()
        else:
            connect(host)
    acknowledge(host)
    await wait_all_tasks_blocked()
    assert results == [()]


async def test_a_flush_ends_as_soon_as_its_last_subscriber_leaves(host):
    connect(host)
    results = start_flush(host)
    await wait_all_tasks_blocked()
    host.report(MemberLeft)
    await wait_all_tasks_blocked()
    assert results == [()]


@pytest.mark.parametrize(("event_type", "queries"), [(MemberUpdated, 1), (MemberJoined, 2)])
async def test_only_a_join_outdates_the_word_that_a_member_subscribes_to_nothing(
    host, event_type, queries
):
    host.dials = [HAS_NONE]
    for _ in range(2):
        host.hub.publish("t", b"1")
        await host.hub.confirm()
        host.report(event_type)
    assert host.dialled == queries


@pytest.mark.parametrize("state", ["unconnected", "unsent", "being written", "written"])
async def test_a_drain_reports_an_unconfirmed_subscriber_unless_all_was_written(host, state):
    host.dials = [HAS_SUBSCRIPTIONS]
    if state != "unconnected":
        reader = connect(host)
        reader.is_writing = state == "being written"
        if state != "unsent":
            reader.wake = reader.data_to_send
    host.hub.publish("t", b"1")
    await host.draining.drain()
    assert host.counters["drain_cut"] == (state != "written")


async def test_work_that_outlasts_the_first_flush_of_a_drain_may_still_publish(host):
    host.dials = [HAS_NONE]
    calls = ["a call"]
    host.draining.add_intake("calls", calls.__len__)
    host.nursery.start_soon(host.draining.drain)
    await trio.sleep(0.6 * host.config.drain_timeout)
    host.hub.publish("t", b"in time")
    calls.clear()
    host.draining.wake()
    await wait_all_tasks_blocked()
    with pytest.raises(LocalProtocolError, match="is leaving"):
        host.hub.publish("t", b"too late")
