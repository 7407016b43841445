"""The flooding process of ``bench_floods.py``, which sends one kind of flood to one member.

It uses plain sockets without trio, so that the member is the bottleneck and not the sender. It
binds only to its own loopback addresses (127.1.0.1 and up). Its only argument is a JSON object, and
it reports its counters as one JSON line.
"""

from __future__ import annotations

import itertools
import json
import selectors
import socket
import struct
import sys
import time
from collections.abc import Callable

from floods.datagrams import PACKETS, Plan, codec
from trio_gossip import Address
from trio_gossip._model.members import VERSIONS_DEFAULT
from trio_gossip.codec.messages import Record, SyncEnd, SyncMembers, SyncOpen

BURST = 64
"""Number of datagrams to send between checks of the clock and the streams."""

TRICKLE_SECONDS = 1.0
"""Seconds between two bytes on a slow stream."""

STEP_SECONDS = 0.01
"""Interval for servicing the streams, so that a mixed flood keeps up both kinds of traffic."""

STREAMS_PER_STEP = 32
"""Maximum number of streams to open in one step."""

# -- streams ----------------------------------------------------------------------------


class Streams:
    """A pool of up to ``held`` streams, each reopened as soon as the member closes it.

    ``content`` builds the data for one stream; with None, the streams stay silent. With ``is_slow``
    the data is sent at one byte per second, and otherwise in one piece.
    """

    def __init__(
        self, plan: Plan, held: int, content: Callable[[Plan], bytes] | None, *, is_slow: bool
    ) -> None:
        self._plan = plan
        self._held = held
        self._content = content
        self._is_slow = is_slow
        self._selector = selectors.DefaultSelector()
        self._open: dict[socket.socket, bytes] = {}
        self._hosts = itertools.cycle(plan.sources)
        self._next_trickle = 0.0
        self.opened = 0
        self.closed = 0
        self.failed = 0
        self.most = 0

    def step(self, timeout: float) -> None:
        """Open missing streams, drop closed streams, and send the bytes that are due."""
        for _ in range(min(STREAMS_PER_STEP, self._held - len(self._open))):
            if not self._dial():
                break
        for key, _ in self._selector.select(timeout):
            self._on_readable(key.fileobj)  # type: ignore[arg-type]  # only sockets are registered
        now = time.monotonic()
        if self._is_slow and now >= self._next_trickle:
            self._next_trickle = now + TRICKLE_SECONDS
            for stream, left in list(self._open.items()):
                if left:
                    self._open[stream] = left[1:]
                    self._send(stream, left[:1])
        self.most = max(self.most, len(self._open))

    def _dial(self) -> bool:
        stream = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
        # Close with a reset, so that no port stays in TIME_WAIT for a minute.
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        try:
            stream.bind((next(self._hosts), 0))
            stream.setblocking(False)
            stream.connect_ex(self._plan.to)
            stream.getpeername()  # loopback connects immediately, unless the backlog is full
        except OSError:
            self.failed += 1
            stream.close()
            return False
        self.opened += 1
        content = self._content(self._plan) if self._content else b""
        self._open[stream] = content if self._is_slow else b""
        self._selector.register(stream, selectors.EVENT_READ)
        if content and not self._is_slow:
            self._send(stream, content)
        return True

    def _send(self, stream: socket.socket, data: bytes) -> None:
        try:
            stream.send(data)
        except OSError:
            self._drop(stream)

    def _on_readable(self, stream: socket.socket) -> None:
        try:
            if stream.recv(65536):
                return
        except BlockingIOError:
            return
        except OSError:
            pass
        self._drop(stream)

    def _drop(self, stream: socket.socket) -> None:
        if self._open.pop(stream, None) is not None:
            self.closed += 1
            self._selector.unregister(stream)
            stream.close()

    def close(self) -> None:
        """Reset all streams."""
        for stream in list(self._open):
            self._drop(stream)


def long_frame(plan: Plan) -> bytes:
    """Return an incomplete message: an encrypted preface, or the start of a frame."""
    if plan.is_sealed:
        return b"\xe8" + plan.recorded[0].data[1:5] + plan.rng.randbytes(16) + bytes(200)
    return (1000).to_bytes(4, "big") + plan.rng.randbytes(200)


def join(plan: Plan) -> bytes:
    """Return a complete unencrypted join under a random name."""
    name = f"nobody-{plan.rng.getrandbits(60):x}"
    at = Address(plan.sources[0], 1 + plan.rng.randrange(65535))
    frames = [
        SyncOpen(name, at, True),
        SyncMembers([Record(name, at, b"", VERSIONS_DEFAULT, 1, 0)]),
        SyncEnd(1),
    ]
    return b"".join(map(codec.encode_frame, frames))


# -- one flood --------------------------------------------------------------------------


def streams_of(plan: Plan) -> list[Streams]:
    """Return the stream pools for the plan's kind of flood."""
    silent = Streams(plan, plan.held, None, is_slow=False)
    slow = Streams(plan, plan.held, long_frame, is_slow=True)
    joins = Streams(plan, min(plan.held, 32), join, is_slow=False)
    kinds = {"half-open": [silent], "slow": [slow], "joins": [joins], "mix": [silent, slow, joins]}
    return kinds.get(plan.kind, [])


def main() -> None:
    plan = Plan(json.loads(sys.argv[1]))
    makers = [make(plan) for make in PACKETS.get(plan.kind, [])]
    datagrams = (each for group in zip(*makers, strict=True) for each in group)
    streams = streams_of(plan)
    udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    udp.bind((plan.sources[0], 0))
    udp.connect(plan.to)
    sent = 0
    failed = 0
    next_step = 0.0
    print(json.dumps({"done": "ready"}), flush=True)
    sys.stdin.readline()
    started = time.monotonic()
    cpu = time.process_time()
    while (passed := time.monotonic() - started) < plan.seconds:
        for data in itertools.islice(datagrams, BURST):
            try:
                udp.send(data)
                sent += 1
            except OSError:
                failed += 1
        if not makers or passed >= next_step:
            next_step = passed + STEP_SECONDS
            for each in streams:
                each.step(0.0 if makers else STEP_SECONDS)
    answer = {
        "done": "flood",
        "sent": sent,
        "send_errors": failed,
        "seconds": passed,
        "cpu": time.process_time() - cpu,
        "opened": sum(each.opened for each in streams),
        "closed": sum(each.closed for each in streams),
        "dial_errors": sum(each.failed for each in streams),
        "most": sum(each.most for each in streams),
    }
    print(json.dumps(answer), flush=True)
    sys.stdin.readline()  # wait until the members' statistics have been read
    for each in streams:
        each.close()
    sys.stdin.readline()  # exiting now would be reported as a failure


if __name__ == "__main__":
    main()
