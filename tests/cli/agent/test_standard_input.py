"""An agent's standard input while it has no peer, in virtual time."""

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import MessageReceived
from trio_gossip.cli.agent import standard_input
from trio_gossip.cli.agent.standard_input import READ_AHEAD_LINES, InputBroadcaster

pytestmark = pytest.mark.long


@pytest.fixture
def unread(monkeypatch):
    """Replace standard input with a list, from which each line disappears when it is read."""
    lines = []

    async def read_lines(_descriptor, handle):
        while lines:
            await handle(lines.pop(0))

    monkeypatch.setattr(standard_input, "read_lines", read_lines)
    return lines


def broadcaster_of(cluster):
    return InputBroadcaster(cluster, driver_of(cluster).config, leave_at_eof=False)


@pytest.mark.parametrize(
    ("count", "size", "queue_max"),
    [(1500, 10, 1024), (3, 3000, 1024), (50, 10, 8)],
    ids=["many lines", "long lines", "small queue"],
)
async def test_every_line_arrives_when_a_peer_joins_much_later(
    gossip_network, unread, caplog, count, size, queue_max
):
    lines = {(b"%d" % number).ljust(size) for number in range(count)}
    unread += sorted(lines)
    async with (
        gossip_network.cluster("a", broadcast_queue_max=queue_max) as a,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(broadcaster_of(a).run)
        await trio.sleep(100)
        assert count - len(unread) <= READ_AHEAD_LINES + 2  # one more at each end of the buffer
        async with gossip_network.cluster("b") as b:
            with b.events() as events, trio.fail_after(100):
                await b.join([a.local.address])
                async for event in events:
                    if isinstance(event, MessageReceived):
                        lines.remove(event.payload)
                    if not lines:
                        break
    assert caplog.messages == []


async def test_an_agent_that_is_stopped_reports_the_lines_that_waited(
    gossip_network, unread, caplog
):
    unread += [b"one", b"two"]
    async with gossip_network.cluster("a") as a:
        with trio.move_on_after(100):
            await broadcaster_of(a).run()
    (warning,) = caplog.messages
    assert warning.endswith("lines lost: at least 2")
