"""For tests that stand in for a peer and speak the wire of streams themselves."""

import trio

from trio_gossip._model.addresses import Address
from trio_gossip._model.members import VERSIONS_DEFAULT
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import Record, SyncEnd, SyncMembers, SyncOpen

CODEC = NativeCodec()
FAR = Address("10.0.9.9", 7946)
"""Where the stand-in lives."""


def record(name, address=FAR, *, meta=b"", state=0):
    """One member as a table tells of it."""
    return Record(name, address, meta, VERSIONS_DEFAULT, 1000, state)


def table(*records, joining=True):
    """The frames of a push/pull; the first record is the speaker's own."""
    chunks = [list(records[start : start + 128]) for start in range(0, len(records), 128)]
    mine = records[0]
    return [
        SyncOpen(mine.name, mine.address, joining),
        *(SyncMembers(chunk) for chunk in chunks),
        SyncEnd(len(records)),
    ]


def encoded(frames):
    """Frames as they stand on a stream."""
    return b"".join(CODEC.encode_frame(frame) for frame in frames)


async def read_all(stream):
    """Everything up to the end of the stream, or up to its being broken."""
    data = bytearray()
    try:
        while piece := await stream.receive_some(65536):
            data += piece
    except trio.BrokenResourceError:
        data += b""
    return bytes(data)


def frames_in(data):
    """The whole frames in bytes that a member sent."""
    return list(CODEC.stream_decoder(accepted=False).feed_untrusted(data))
