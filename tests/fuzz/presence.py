"""Fuzz target for presence messages from faulty members: the parser and the service."""

from tests.fuzz.steps import read_steps, step, timed
from tests.services.presence.peers import Peers
from trio_gossip.codec import DecodeError
from trio_gossip.services._presence.wire import (
    EntryRow,
    Poll,
    Update,
    UpdateReply,
    encode,
    parse_untrusted,
)
from trio_gossip.services.base import RequestRefusedError

PAUSES = (0.0, 0.1, 5.0, 70.0)


def _update(chunk):
    """Return a well-formed update: one byte each for session, base, progress and every entry."""
    session, base, progress = chunk.ljust(3, b"\0")[:3]
    upto = base + progress % 16
    entries = tuple(
        EntryRow(
            byte % (upto + 1), *(("xy"[byte >> 5 & 1], "uv"[byte >> 6 & 1]) if byte < 192 else ())
        )
        for byte in chunk[3:60]
    )
    return encode(Update(1, session, base, upto, upto + progress // 128, entries))


def presence_messages(data):
    """Feed messages to a member that has entries of its own.

    The op selects whether the chunk is raw or becomes a valid update (1 bit), the sender (1 bit),
    the delay since the previous message (2 bits), whether it arrives on a stream (1 bit), and
    whether the sender then fails and comes back (1 bit).
    """
    peers = Peers("me", "a", "b")
    peers.enter("me", "own")
    peers.tick(0.0)
    service = peers["me"]
    for op, chunk in read_steps(data):
        source = "b" if op & 2 else "a"
        payload = _update(chunk) if op & 1 else chunk[:2000]
        try:
            message = timed(parse_untrusted, payload)
            assert parse_untrusted(encode(message)) == message
        except DecodeError:
            assert not op & 1
        try:
            timed(service.answer_untrusted if op & 16 else service.news_untrusted, payload, source)
        except RequestRefusedError:
            assert op & 16
        if op & 32:
            service.member_ended(source)
            service.member_seen(source)
        for _, _, sent in peers.tick(PAUSES[op >> 2 & 3]):
            parse_untrusted(sent)  # its own messages stay valid
    for source in "ab":
        service.member_ended(source)
    assert service.rooms.list("x") == service.rooms.list("y") == ()
    assert peers.listed("me") == ["own"]


def presence_seeds():
    """Yield the name and bytes of each seed input."""
    update = encode(
        Update(1, 1, 0, 2, 2, (EntryRow(1, "room", "ann", b"!"), EntryRow(2, "x", "bob")))
    )
    yield "datagram", step(0, update) + step(0, encode(Update(1, 1, 2, 3, 3, (EntryRow(1),))))
    yield "stream", step(16 | 32, update)
    yield (
        "replies",
        step(4, encode(UpdateReply(1, 1, 1))) + step(4, encode(UpdateReply(1, 1, None))),
    )
    yield "poll", step(12, encode(Poll()))
    yield "sessions", step(1, b"\1\0\7\1\42\103") + step(5, b"\2\0\203\1") + step(13, b"\2\3\4\301")
