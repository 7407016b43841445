"""Fuzz target for hints and introductions from faulty members: the parser and the service."""

from tests.fuzz.steps import read_steps, step, timed
from tests.services.hints.homes import Homes
from trio_gossip.codec import DecodeError
from trio_gossip.services._hints import wire
from trio_gossip.services._hints.wire import OFFER, WANT, HintList, Introduction, KeyKind

PAUSES = (0.0, 0.1, 5.0, 30.0)


def hint_messages(data):
    """Feed datagrams to a home, which must go on to introduce honest members.

    The op selects whether the chunk is raw or becomes valid hints (1 bit), the delay since the
    previous datagram (2 bits), and the sender (2 bits).
    """
    homes = Homes(6)
    home = homes.services["m0"]
    for op, chunk in read_steps(data):
        homes.now += PAUSES[op >> 1 & 3]
        payload = chunk[:2000]
        if op & 1:
            hints = [(byte & 3, bytes([byte >> 2] * 8)) for byte in chunk[:100] or b"\3"]
            (payload,) = wire.encode(HintList(KeyKind.TOPIC, hints), 1000)
        try:
            message = timed(wire.parse_untrusted, payload)
            assert message is None or list(wire.encode(message, 2000)) == [payload]
        except DecodeError:
            assert not op & 1
        timed(home.news_untrusted, payload, f"m{2 + (op >> 3 & 3)}")
        homes.settle()
    homes.now += 30
    homes.hurried["m4"].clear()
    homes.dead = {"m1"}
    homes.hint("m4", OFFER, "news")
    homes.hint("m5", WANT, "news")
    assert homes.hurried["m4"] == ["m5"]
    assert (len(home._offers), len(home._wants)) == (1, 1)


def hint_seeds():
    """Yield the name and bytes of each seed input."""
    (introduction,) = wire.encode(Introduction(KeyKind.TOPIC, ["m3", "nobody"]), 1000)
    (hints,) = wire.encode(HintList(KeyKind.ROOM, [(OFFER | WANT, bytes(8))]), 1000)
    yield "introduction", step(0, introduction)
    yield "hints", step(0, hints) + step(8 | 2, hints)
    yield "matches", step(1, b"\5\12") + step(9, b"\6\11") + step(17 | 6, b"\7")
