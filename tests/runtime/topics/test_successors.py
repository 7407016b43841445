"""How a subscriber replaces a connection after an outage."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.outages import end_a_silence
from tests.runtime.scripted_cluster import accept, hang
from tests.runtime.topics.scripted import (
    STREAM_TIMEOUT,
    Process,
    answers,
    arrived,
    expect,
    fails,
    follow,
    subscribe,
)
from trio_gossip._model.failures import DialFailure


async def renew(me, *dials):
    expect(me.peers["a"], *dials)
    end_a_silence(me.driver, me.engine.member("a"))
    await wait_all_tasks_blocked()


async def test_the_successor_resumes_where_the_old_connection_has_stopped(me):
    process, messages = await follow(me)
    for payload in (b"1", b"2"):
        old = process.far
        process.lose_output()
        process.publish(payload)
        await renew(me, process.dial)
        assert old.is_closed
        assert await arrived(messages) == [payload]


@pytest.mark.parametrize("dial", [hang, fails(DialFailure.REFUSED)])
async def test_the_old_connection_is_read_unless_a_successor_is_accepted(me, dial):
    process, messages = await follow(me)
    await renew(me, dial)
    for payload in (b"1", b"2"):
        process.publish(payload)
        assert await arrived(messages, 2 * STREAM_TIMEOUT) == [payload]


@pytest.mark.parametrize("is_accepted", [True, False])
async def test_the_old_connection_may_end_first_without_a_gap(me, is_accepted):
    process, messages = await follow(me)
    await trio.sleep(2 * STREAM_TIMEOUT)

    async def dial():
        await process.far.stream.aclose()
        process.publish(b"1")
        await trio.sleep(0.1)
        return await (process.dial if is_accepted else answers())()

    await renew(me, dial, process.dial)
    assert await arrived(messages, 1) == [b"1"]


async def test_a_hanging_successor_does_not_delay_the_next_process(me, a):
    await follow(me)
    await renew(me, hang)
    restarted = Process(restarts=1)
    expect(a, restarted.dial)
    a.leave()
    a.restart()
    await trio.sleep(1)
    assert restarted.far is not None


async def test_a_hanging_handshake_is_given_up(me, a):
    a.dials = [accept]
    with subscribe(me):
        await wait_all_tasks_blocked()
        await renew(me, hang)
    assert a.streams[0].is_closed


async def test_a_refused_successor_is_dialled_again(me):
    process, messages = await follow(me)
    process.lose_output()
    process.publish(b"1")
    await renew(me, fails(DialFailure.REFUSED), fails(DialFailure.REFUSED), process.dial)
    assert await arrived(messages, 1) == [b"1"]


async def test_the_dials_of_a_successor_slow_down_and_end(me):
    await follow(me)
    began_at = trio.current_time()
    dialled_at = []

    async def refuse():
        dialled_at.append(trio.current_time())
        return await answers()()

    await renew(me, refuse)
    await trio.sleep(3 * STREAM_TIMEOUT)
    assert len(dialled_at) < 30
    assert dialled_at[-1] <= began_at + STREAM_TIMEOUT


async def test_a_second_outage_replaces_a_successor_that_is_still_dialling(me, a):
    process, messages = await follow(me)
    await renew(me, hang)
    dialled = a.dialled
    await renew(me, process.dial)
    process.publish(b"1")
    assert await arrived(messages, 1) == [b"1"]
    assert a.dialled == dialled + 1
