"""The bound on packets applies to the project's histories, and to no other test."""

from contextlib import suppress

import pytest
import trio

from tests.clocks import START
from tests.storms import PACKETS_MAX, failing_on_storms
from trio_gossip_transports import MemoryNetwork, MemoryTransport

UNCOUNTED = MemoryTransport.send_packet


async def send_each_second(*counts):
    network = MemoryNetwork()
    async with network.transport("a") as sender, network.transport("b") as receiver:
        for count in counts:
            for _ in range(count):
                sender.send_packet(b"x", receiver.local_address)
            await trio.sleep(1)


async def test_a_storm_fails_at_once_and_even_if_the_failure_is_caught(autojump_clock):
    with (
        pytest.raises(pytest.fail.Exception, match=r"storm of packets: a:\d+ sent .* to b:"),
        failing_on_storms(),
        suppress(pytest.fail.Exception),
    ):
        await send_each_second(PACKETS_MAX + 1)
    assert trio.current_time() == START


@pytest.mark.long
async def test_steady_traffic_is_no_storm(autojump_clock):
    with failing_on_storms():
        await send_each_second(PACKETS_MAX, PACKETS_MAX)


async def test_other_tests_have_no_bound(autojump_clock):
    await send_each_second(PACKETS_MAX + 1)


@pytest.mark.history(1)
def test_the_packets_of_a_history_are_counted(gossip_seed):
    assert MemoryTransport.send_packet is not UNCOUNTED
