"""Helpers for tests that act as a peer and speak the stream protocol directly."""

import trio

from trio_gossip._model.addresses import Address
from trio_gossip._model.members import VERSIONS_DEFAULT
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import Record, SyncEnd, SyncMembers, SyncOpen

CODEC = NativeCodec()
FAR = Address("10.0.9.9", 7946)
"""The address of the fake peer."""


def record(name, address=FAR, *, meta=b"", state=0):
    """Return the push/pull record of one member."""
    return Record(name, address, meta, VERSIONS_DEFAULT, 1000, state)


def table(*records, joining=True):
    """Return the frames of a push/pull. The first record is the sender's own."""
    chunks = [list(records[start : start + 128]) for start in range(0, len(records), 128)]
    mine = records[0]
    return [
        SyncOpen(mine.name, mine.address, joining),
        *(SyncMembers(chunk) for chunk in chunks),
        SyncEnd(len(records)),
    ]


def encoded(frames):
    """Return the bytes of ``frames`` as they are sent on a stream."""
    return b"".join(CODEC.encode_frame(frame) for frame in frames)


async def read_all(stream):
    """Read until the stream ends or breaks, and return all the data."""
    data = bytearray()
    try:
        while chunk := await stream.receive_some(65536):
            data += chunk
    except trio.BrokenResourceError:
        data += b""
    return bytes(data)


def frames_in(data):
    """Decode and return the complete frames in the bytes that a member sent."""
    return list(CODEC.stream_decoder(accepted=False).feed_untrusted(data))
