"""Corrupt Serf messages are dropped individually and counted, without raising."""

import random

import pytest

from tests.services.serf.messages import merge
from tests.services.serf.queries import (
    NAMES,
    World,
)
from tests.services.serf.samples import MESSAGES, STATE

BOMBS = [
    b"\xdc\x04\x00" * 3000,
    b"\x91" * 9000,
    b"\xdd\xff\xff\xff\xff" * 1000,
    b"\x81\xa1a" * 3000,
    b"\xdf\xff\xff\xff\xff",
]


def damaged(rng, data):
    """Return ``data`` with some bytes changed, truncated, duplicated or removed."""
    found = bytearray(data)
    for _ in range(rng.randint(1, 4)):
        at = rng.randrange(1, len(found) + 1)
        match rng.randrange(4):
            case 0:
                found[at - 1] = rng.randrange(256)
            case 1:
                del found[at:]
            case 2:
                found[at:at] = found[:at]
            case 3:
                del found[at - 1]
        if not found:
            break
    return bytes(found)


@pytest.mark.long
@pytest.mark.history(4)
def test_damaged_messages_raise_nothing(gossip_seed):
    rng = random.Random(gossip_seed)
    world = World()
    serf, host = world.services[NAMES[0]], world.hosts[NAMES[0]]
    for _ in range(3000):
        serf.news_untrusted(damaged(rng, rng.choice(MESSAGES)), NAMES[1])
        host.broadcasts.clear()
        host.sent.clear()
    for _ in range(300):
        merge(serf, host, damaged(rng, STATE))
        serf.state()
    assert {"serf_msgpack", "serf_field", "serf_type"} <= set(host.counters)


@pytest.mark.parametrize("kind", range(10))
def test_msgpack_bombs_are_counted_without_raising(kind):
    world = World()
    serf, host = world.services[NAMES[0]], world.hosts[NAMES[0]]
    for bomb in BOMBS:
        serf.news_untrusted(bytes((kind,)) + bomb, NAMES[1])
        merge(serf, host, b"\2" + bomb)
    assert sum(host.counters.values()) == 2 * len(BOMBS)
