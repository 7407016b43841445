"""Reading subscriptions and counters, and breaking the streams of topics."""

import trio

from tests.drivers import driver_of
from trio_gossip import Gap


async def read(messages, seconds=2.0):
    """Return the payloads and gaps that arrive within ``seconds``."""
    found = []
    with trio.move_on_after(seconds):
        async for item in messages:
            found.append(item if isinstance(item, Gap) else item.payload)
    return found


def break_streams(cluster):
    for reader in driver_of(cluster).features.topics.load().publisher.readers.values():
        reader.close()


def counters(cluster):
    return cluster.statistics().engine.counters
