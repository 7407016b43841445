"""The two ends of a connection that carries one member's expiring keys to a peer.

The sender pushes its own writes, and nobody forwards them. Comparisons repair all else: the
receiver sends its digests, and gets the buckets that differ. Each connection needs one comparison,
so a broken connection needs no log. ``docs/wire_services.rst`` has the format.
"""

from __future__ import annotations

from enum import Enum, IntFlag, auto
from struct import Struct
from typing import TYPE_CHECKING, Final, Protocol

from trio_gossip.codec import DecodeError
from trio_gossip.services._expiring.replica import BUCKETS
from trio_gossip.services._expiring.rows import writer_of
from trio_gossip.services._topics.wire import BATCH_BYTES, TopicChannel, pack_batch, unpack_batch

if TYPE_CHECKING:
    from collections.abc import Iterator

    from trio_gossip.services._expiring.replica import Replica

WRITES, COMPARE, CHUNK, NEXT, DONE, MARK, ACK, OFFER = range(1, 9)

_SUMS: Final = Struct(f">{BUCKETS}Q")


class Report(IntFlag):
    """What a member says about itself. The values are used on the wire."""

    BEHIND = 1
    LEAVING = 2
    STORED = 4
    FULL = 8


class Phase(Enum):
    """How far a comparison is."""

    DUE = auto()
    RUNNING = auto()
    OUTDATED = auto()
    """Running, and another one is due afterwards."""
    DONE = auto()


class Local(Protocol):
    """The local member, as its connections see it."""

    replica: Replica

    def wall_ms(self) -> float:
        """Return the wall time in milliseconds."""
        ...

    def report(self) -> Report:
        """Return what the member says about itself."""
        ...

    def push(self) -> None:
        """Handle changes of the replica."""
        ...

    def advance(self) -> None:
        """Handle the progress of a comparison, or an acknowledgement."""
        ...


def take_batch(rows: Iterator[bytes]) -> bytes:
    """Return the next rows as the body of one message, or nothing at their end."""
    batch = list[bytes]()
    size = 0
    while size < BATCH_BYTES and (row := next(rows, None)):
        batch.append(row)
        size += len(row)
    return pack_batch(batch) if batch else b""


class _End(TopicChannel):
    """One end, with the peer's latest report, and whether its clock was wrong then."""

    report = Report.BEHIND
    is_skewed = False
    chunks: int = 0
    """The number of steps that comparisons have made."""

    def __init__(self, local: Local, peer: str) -> None:
        super().__init__(0)
        self._local = local
        self.peer = peer

    def _send(self, kind: int, number: int = 0, body: bytes = b"") -> None:
        self.queue(kind, number, int(self._local.wall_ms()), body)
        self.wake()

    def _hear(self, wall_ms: int, body: bytes) -> None:
        self.report = Report(int.from_bytes(body[:1]))
        self.is_skewed = abs(wall_ms - self._local.wall_ms()) > self._local.replica.skew_ms
        self._local.advance()


class Sender(_End):
    """The end that has dialled.

    Attributes:
        acked: The highest mark before which the peer has all writes, or -1 until it has accepted.
    """

    acked = -1
    _mark = 0
    _phase = Phase.DUE
    """That of the comparison for which marks wait."""
    _rows: Iterator[bytes] = iter(())
    _began_as = Report.BEHIND

    def push(self, batch: bytes) -> None:
        """Send writes. The first comparison covers those from before the peer has accepted."""
        if self.acked >= 0:
            self.queue(WRITES, 0, 0, batch)
            self.wake()

    def offer(self) -> None:
        """Ask for a new comparison, so that later marks cover the rows of other writers too."""
        if self._phase is not Phase.DUE:
            self._phase = Phase.DUE
            self._send(OFFER)

    def mark(self, number: int) -> None:
        """Have the peer acknowledge ``number`` once it has all that was written so far."""
        self._mark = number
        if self._phase is Phase.DONE:
            self._send(MARK, number)

    def on_record(self, kind: int, number: int, stamp: int, body: bytes) -> None:
        """Handle a message of the receiver."""
        if kind == ACK:
            self.acked = number
            self._hear(stamp, body)
        elif kind == COMPARE:
            if len(body) != _SUMS.size:
                raise DecodeError("field")
            self._rows = self._local.replica.differing(_SUMS.unpack(body), stamp)
            self._began_as = self._local.report()  # what arrives from now on may not be passed on
            if self._phase is Phase.DUE:
                self._phase = Phase.RUNNING
            self._send_chunk()
        elif kind == NEXT:
            self._send_chunk()

    def _send_chunk(self) -> None:
        if batch := take_batch(self._rows):
            self._send(CHUNK, 0, batch)
            self.chunks += 1
            self._local.advance()
            return
        self._send(DONE, 0, bytes([self._began_as]))
        if self._phase is Phase.RUNNING:
            self._phase = Phase.DONE
            self.mark(self._mark)


class Receiver(_End):
    """The end that has accepted."""

    phase = Phase.DUE
    _comparisons = _complete = 0
    _rejected_in = -1

    def acknowledge(self, mark: int = 0) -> None:
        """Acknowledge a mark. The first acknowledgement accepts the connection."""
        # Only a whole comparison that began after a rejection can have made up for it.
        full = Report.FULL * (self._rejected_in >= self._complete)
        self._send(ACK, mark, bytes([self._local.report() | full]))

    def doubt(self) -> None:
        """Make a further comparison due."""
        self.phase = Phase.OUTDATED if self.is_comparing else Phase.DUE

    @property
    def is_comparing(self) -> bool:
        """Return whether a comparison is running."""
        return self.phase in (Phase.RUNNING, Phase.OUTDATED)

    def compare(self) -> None:
        """Start a comparison. Both ends leave out the same old rows, whatever their clocks say."""
        self.phase, cut_ms = Phase.RUNNING, int(self._local.wall_ms())
        self._comparisons += 1
        self.queue(COMPARE, 0, cut_ms, _SUMS.pack(*self._local.replica.sums(cut_ms)))
        self.wake()

    def on_record(self, kind: int, number: int, stamp: int, body: bytes) -> None:
        """Handle a message of the sender."""
        if kind == WRITES:
            self._merge(body)
        elif kind == CHUNK:
            self._send(NEXT)  # first, so that both ends work at the same time
            self._merge(body)
            self.chunks += 1
            self._local.advance()
        elif kind == DONE:
            self.phase = Phase.DONE if self.phase is Phase.RUNNING else Phase.DUE
            self._complete = self._comparisons
            self._hear(stamp, body)
        elif kind == OFFER:
            self.doubt()
            self._local.advance()
        elif kind == MARK:
            self.acknowledge(number)

    def _merge(self, batch: bytes) -> None:
        local = self._local
        rejected = local.replica.merge_untrusted(unpack_batch(batch), local.wall_ms())
        if self.peer in map(writer_of, rejected):
            self._rejected_in = self._comparisons
        local.push()
