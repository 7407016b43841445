"""Large messages at the boundaries of their parts."""

import math

from tests.sizes import around, patterned
from trio_gossip.contrib._losses import Losses
from trio_gossip.contrib._parts import _HEADER, WHOLE_BYTES_MAX, Joiner, split
from trio_gossip.services._topics.wire import PAYLOAD_BYTES_MAX

ROOM = WHOLE_BYTES_MAX - _HEADER.size


def test_a_message_is_joined_whole_from_the_fewest_parts_that_fit_a_topic():
    for size in (WHOLE_BYTES_MAX + 1, *around(2 * ROOM)):
        message = patterned(size)
        parts = list(split(message, 1))
        assert len(parts) == math.ceil(size / ROOM)
        assert max(map(len, parts)) <= PAYLOAD_BYTES_MAX
        joiner = Joiner(Losses())
        assert [joiner.add("a", part) for part in parts] == [None] * (len(parts) - 1) + [message]
