"""How a subscriber replaces a connection after an outage."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.outages import end_a_silence
from tests.runtime.topics.scripted import STREAM_TIMEOUT, Process, ScriptedStream, arrived, fails
from trio_gossip import MemberJoined
from trio_gossip._model.failures import DialFailure


async def renew(host, *dials):
    host.dials = list(dials)
    end_a_silence(host, host.table["a"])
    await wait_all_tasks_blocked()


async def test_the_successor_resumes_where_the_old_connection_has_stopped(host):
    process = Process()
    messages = await host.follow(process)
    for payload in (b"1", b"2"):
        old = process.stream
        process.lose_output()
        process.publish(payload)
        await renew(host, process.dial)
        assert old.is_closed
        assert await arrived(messages) == [payload]


@pytest.mark.parametrize("dial", [trio.sleep_forever, fails(DialFailure.REFUSED)])
async def test_the_old_connection_is_read_unless_a_successor_is_accepted(host, dial):
    process = Process()
    messages = await host.follow(process)
    await renew(host, dial)
    for payload in (b"1", b"2"):
        process.publish(payload)
        assert await arrived(messages, 2 * STREAM_TIMEOUT) == [payload]


@pytest.mark.parametrize("is_accepted", [True, False])
async def test_the_old_connection_may_end_first_without_a_gap(host, is_accepted):
    process = Process()
    messages = await host.follow(process)
    await trio.sleep(2 * STREAM_TIMEOUT)

    async def dial():
        process.stream.push(b"")
        process.publish(b"1")
        await trio.sleep(0.1)
        return await process.dial() if is_accepted else ScriptedStream(b"")

    await renew(host, dial, process.dial)
    assert await arrived(messages, 1) == [b"1"]


async def test_a_hanging_successor_does_not_delay_the_next_process(host):
    await host.follow(Process())
    await renew(host, trio.sleep_forever)
    restarted = Process(life=2)
    host.dials = [restarted.dial]
    host.report(MemberJoined, life=2)
    await trio.sleep(1)
    assert restarted.stream is not None


async def test_a_hanging_handshake_is_given_up(host):
    stream = ScriptedStream()

    async def dial():
        return stream

    host.dials = [dial]
    with host.subscribe("t"):
        await wait_all_tasks_blocked()
        await renew(host, trio.sleep_forever)
    assert stream.is_closed


async def test_a_refused_successor_is_dialled_again(host):
    process = Process()
    messages = await host.follow(process)
    process.lose_output()
    process.publish(b"1")
    await renew(host, fails(DialFailure.REFUSED), fails(DialFailure.REFUSED), process.dial)
    assert await arrived(messages, 1) == [b"1"]


async def test_the_dials_of_a_successor_slow_down_and_end(host):
    await host.follow(Process())
    began_at = trio.current_time()
    dialled_at = []

    async def refuse():
        dialled_at.append(trio.current_time())
        return ScriptedStream(b"")

    await renew(host, refuse)
    await trio.sleep(3 * STREAM_TIMEOUT)
    assert len(dialled_at) < 30
    assert dialled_at[-1] <= began_at + STREAM_TIMEOUT


async def test_a_second_outage_replaces_a_successor_that_is_still_dialling(host):
    process = Process()
    messages = await host.follow(process)
    await renew(host, trio.sleep_forever)
    dialled = host.dialled
    await renew(host, process.dial)
    process.publish(b"1")
    assert await arrived(messages, 1) == [b"1"]
    assert host.dialled == dialled + 1
