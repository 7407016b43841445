"""Fuzz target for both ends of a connection that carries expiring keys."""

from tests.fuzz.steps import read_steps, step, timed
from tests.services.expiring.peers import Link, Peer
from trio_gossip.codec import DecodeError
from trio_gossip.services._expiring.channels import COMPARE, OFFER, WRITES
from trio_gossip.services._expiring.replica import BUCKETS
from trio_gossip.services._expiring.rows import slot_untrusted
from trio_gossip.services._topics.wire import HEADER, pack_batch

PAUSES = (0.0, 5.0, 700.0, -30.0)
TO_SENDER, AS_ROW, AS_SUMS = 1, 2, 4


def _record(kind, body, stamp=0):
    return HEADER.pack(kind, 1, stamp, len(body)) + body


def expiring_streams(data):
    """Feed bytes to a member, which must keep its accounts right and its keys writable.

    The op selects the end (1 bit), whether the chunk is raw, a row or a comparison (2 bits), and
    how the clock moves afterwards (2 bits).
    """
    me = Peer("me")
    me.set("k")
    link, replica = Link(me, me), me.replica
    for op, chunk in read_steps(data):
        payload = chunk
        if op & AS_ROW:
            payload = _record(WRITES, pack_batch([chunk]))
        elif op & AS_SUMS:
            cut_ms = int.from_bytes(chunk[:8], signed=True)
            payload = _record(COMPARE, chunk.ljust(8 * BUCKETS, b"\0"), cut_ms)
        try:
            timed((link.sender if op & TO_SENDER else link.receiver).receive_data, payload)
        except DecodeError:
            link = Link(me, me)
        me.wait(PAUSES[op >> 3 & 3])
    assert all(slot_untrusted(row) == slot for slot, row in replica.rows.items())
    assert replica.size == sum(map(len, replica.rows.values()))
    assert sum(each.keys for each in replica.usage.values()) == replica.live_keys
    assert replica.shown.keys() == replica.usage.keys()
    me.set("k", b"last")
    assert me.get("k") == b"last"


def expiring_seeds():
    """Yield the name and bytes of each seed input."""
    peer = Peer("a", 1)
    rows = [peer.set("k", ttl=2), peer.set("other"), peer.set("k", None)]
    kinds = b"".join(_record(kind, pack_batch(rows[:1])) for kind in range(OFFER, 0, -1))
    yield "rows", b"".join(step(AS_ROW | at << 3, row) for at, row in enumerate(rows))
    yield "receiver", step(0, kinds)
    yield "sender", step(TO_SENDER | AS_SUMS, b"\1") + step(TO_SENDER, kinds)
