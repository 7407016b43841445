"""Bandwidth, large buffers and TCP's backoff for the in-memory streams, in virtual time.

The in-memory network has only latency, and its streams resume as soon as a cut heals. Call
``slow_lines`` before the members open, and set latency and cuts on the network as usual. It works
beneath keys and TLS. Datagrams are not affected, and there is no slow start.
"""

import math
from collections import defaultdict, deque
from functools import partial

import attrs
import trio

from trio_gossip_transports._memory import streams

SEGMENT_SECONDS = 0.02
"""A line delivers its bytes in pieces that each take at most this long."""

FIRST_RETRANSMISSION_SECONDS = 0.4


@attrs.define
class Lines:
    """The settings of all lines, which a test may change at any time, and their traffic.

    Attributes:
        mbit: The bandwidth from one host to another. Its streams share it in the order of writing.
        buffer_bytes: What a new stream holds in each direction, including the bytes in flight.
        backs_off: Whether bytes that met a cut wait for a retransmission, at doubling intervals.
        bytes_sent: The bytes that all streams have carried.
    """

    mbit: float = math.inf
    buffer_bytes: int = 4 * 2**20
    backs_off: bool = False
    bytes_sent: int = 0
    _busy_until: dict = attrs.Factory(lambda: defaultdict(float))

    def transmit(self, path, data):
        """Yield the pieces of ``data``, each after the time at which it has left its host."""
        self.bytes_sent += len(data)
        rate = self.mbit * 125_000
        size = int(max(1, min(len(data), rate * SEGMENT_SECONDS)))
        for start in range(0, len(data), size):
            piece = data[start : start + size]
            begins_at = max(self._busy_until[path], trio.current_time())
            self._busy_until[path] = begins_at + len(piece) / rate
            yield self._busy_until[path], piece


class _SlowPipe(streams._Pipe):
    def __init__(self, lines, path, back):
        super().__init__(path, back, free_bytes=lines.buffer_bytes)
        self._lines = lines
        self._lost_at = None

    def write(self, data):
        taken = bytes(data[: self.free_bytes])
        self.free_bytes -= len(taken)
        for sent_at, piece in self._lines.transmit(self.path, taken):
            self.order = max(self.order, sent_at + self.path.stream_latency())
            self.chunks.append((self.order, piece))
            self.changed.notify()
        return len(taken)

    def read(self, bytes_max):
        # A waiting reader wakes at each write, cut and healing, so it sees them all in time.
        cut_since = self.path.cut_since
        if self._lines.backs_off and cut_since is not None:
            self._lost_at = next((at for at, _ in self.chunks if at >= cut_since), None)
        elif self._lost_at is not None:
            self._hold_until_retransmission()
        return super().read(bytes_max)

    def _hold_until_retransmission(self):
        delay = 0.0
        while self._lost_at + delay < trio.current_time():
            delay = 2 * delay + FIRST_RETRANSMISSION_SECONDS
        resumes_at = self._lost_at + delay
        self.chunks = deque((max(at, resumes_at), piece) for at, piece in self.chunks)
        self.order = max(self.order, resumes_at)
        self._lost_at = None


def slow_lines(monkeypatch, **settings):
    """Put every in-memory stream that opens from now on onto a slow line, and return the lines."""
    lines = Lines(**settings)
    monkeypatch.setattr(streams, "_Pipe", partial(_SlowPipe, lines))
    # The in-memory keepalive gives up after half of the idle time, and a socket's after all of it.
    watch = streams.MemoryStream.watch
    monkeypatch.setattr(streams.MemoryStream, "watch", lambda stream, idle: watch(stream, 2 * idle))
    return lines
