"""Execution traces: an ordered log of a run, and a digest for comparing runs.

A record is a tuple ``(time, kind, node, other, data)``: the virtual time in seconds, the kind of
record, the member that acted or observed, the other member or address (or ""), and either a
packet's bytes or text. Packets are stored in their wire format and decoded only for display.

Beside the records, a trace has a *story*: lines about what the programs have done. They are
shown among the records, but are not hashed, so what a test observes does not change its digest.
"""

from __future__ import annotations

from collections import deque
from heapq import merge
from operator import itemgetter
from typing import TYPE_CHECKING, Final, TypeAlias

from trio_gossip._model.events import (
    ContactLost,
    ContactRegained,
    Lagged,
    MessageReceived,
    NameConflict,
)
from trio_gossip._util.checksum import blake2b
from trio_gossip.codec import DecodeError
from trio_gossip.codec._registry import reader_of
from trio_gossip.testing.lines import Line
from trio_gossip.testing.wording import message_text

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from trio_gossip._model.events import Event

RECORDS_MAX: Final = 1_000_000
"""Default number of records that a trace keeps. Older records are dropped, but are still counted
and included in the digest.
"""

_DIGEST_BYTES: Final = 16
_BATCH: Final = 512

_ARROWS: Final = {"send": "->", "lose": "-x", "deliver": "<-", "dial": "=>", "stream": "=="}

Record: TypeAlias = tuple[float, str, str, str, bytes | str]


class Trace:
    """An ordered log of a run, which hashes every record and keeps the most recent records.

    The simulator and the test network use these kinds of record:

    - ``send``, ``deliver`` and ``lose``: a packet. The data is the packet's bytes or, for ``lose``,
      the reason as text.
    - ``event``: an event delivered to the application.
    - ``start`` and ``end``: the start or end of a process.
    - ``fault``: an action of the test, which the data describes.
    - ``dial`` and ``stream``: a connection attempt, and activity on a stream.
    - ``remark``: a log message from a simulated engine.
    - ``note``: anything else.

    The test network also tells :ref:`the program's story <test-story>`. That appears in
    :meth:`lines`, but not in :meth:`digest`, :meth:`diff` or iteration.

    Args:
        keep: The maximum number of records to keep for reading, and of lines of the story. With 0,
            only the digest is kept.
    """

    __slots__ = ("_batch", "_hash", "_kept", "_story", "count")

    def __init__(self, *, keep: int = RECORDS_MAX) -> None:
        self._hash = blake2b(digest_size=_DIGEST_BYTES)
        self._kept: deque[Record] = deque(maxlen=keep)
        self._story: deque[Line] = deque(maxlen=keep)
        self._batch: list[Record] = []
        self.count = 0
        """Number of records hashed so far, whether or not they were kept."""

    def add(self, time: float, kind: str, node: str, other: str, data: bytes | str) -> None:
        """Append a record."""
        batch = self._batch
        batch.append((time, kind, node, other, data))
        if len(batch) >= _BATCH:
            self._flush()

    def add_to_story(self, time: float, kind: str, node: str, text: str) -> None:
        """Append a line to the story. Any thread may call this."""
        self._append(Line(time, kind, node, "{text}", {"text": text}))

    def _append(self, line: Line) -> None:
        line.position = self.count + len(self._batch)
        self._story.append(line)

    def _flush(self) -> None:
        """Hash and store the pending records. Batching is much cheaper than hashing each record."""
        batch = self._batch
        if not batch:
            return
        # Round to nanoseconds, because the last bit of a float may depend on the platform's libm.
        lines = [
            f"{round(time * 1e9)} {kind} {node} {other} {len(data)} ".encode()
            + (data if isinstance(data, bytes) else data.encode())
            for time, kind, node, other, data in batch
        ]
        self._hash.update(b"\n".join(lines) + b"\n")
        self._kept.extend(batch)
        self.count += len(batch)
        batch.clear()

    def __len__(self) -> int:
        """Return the number of records that are kept."""
        self._flush()
        return len(self._kept)

    def __iter__(self) -> Iterator[Record]:
        self._flush()
        return iter(self._kept)

    @property
    def dropped(self) -> int:
        """Return the number of records that were dropped to stay within ``keep``."""
        self._flush()
        return self.count - len(self._kept)

    def digest(self) -> str:
        """Return a hexadecimal hash, equal for runs with the same records at the same times."""
        self._flush()
        return self._hash.hexdigest()

    def lines(self) -> Iterator[str]:
        """Return an iterator over the kept records and the story as text, one line for each."""
        return map(line_of, self.with_story())

    def with_story(self) -> Iterator[Record]:
        """Return an iterator over the kept records, with the story's lines in their places."""
        numbered = enumerate(self, start=self.dropped)
        story = (
            (line.position, record_of(line)) for line in self._story.copy() if not line.is_record
        )
        # Of equal positions, `merge` takes the story's first: it was told before that record.
        return (record for _, record in merge(story, numbered, key=itemgetter(0)))

    def diff(self, other: Trace, *, context: int = 3) -> str:
        """Describe where ``other`` first differs from this trace, or return "" if they are equal.

        Up to ``context`` records are shown before the difference. Records are numbered from 0 at
        the start of the run, including dropped records. If either trace has dropped the record that
        differs, the digests reveal the difference but not its position.
        """
        if self.digest() == other.digest():
            return ""
        start = max(self.dropped, other.dropped)
        ours, theirs = (_from(trace, start) for trace in (self, other))
        at = first_difference(ours, theirs)
        if at is None:
            return "the runs differ in a record that was dropped"
        lines = [f"  {line_of(record)}" for record in ours[max(0, at - context) : at]]
        lines += [f"- {line_of(record)}" for record in ours[at : at + context]] or ["- (ended)"]
        lines += [f"+ {line_of(record)}" for record in theirs[at : at + context]] or ["+ (ended)"]
        before = f" (or earlier: records before {start} were dropped)" if start else ""
        return "\n".join([f"the runs first differ at record {start + at}{before}:", *lines])


def _from(trace: Trace, start: int) -> list[Record]:
    """Return the records from number ``start`` on, counting from the start of the run."""
    return list(trace)[start - trace.dropped :]


def first_difference(ours: list[Record], theirs: list[Record]) -> int | None:
    """Return the index of the first differing record, or None if the lists are equal."""
    shorter = min(len(ours), len(theirs))
    at = next((at for at in range(shorter) if _digested(ours[at]) != _digested(theirs[at])), None)
    return shorter if at is None and len(ours) != len(theirs) else at


def _digested(record: Record) -> tuple[int, str, str, str, bytes | str]:
    """Return a record with its time rounded as it is for the digest."""
    time, kind, node, other, data = record
    return (round(time * 1e9), kind, node, other, data)


def line_of(record: Record) -> str:
    """Format a record as one human-readable line."""
    time, kind, node, other, data = record
    arrow = _ARROWS.get(kind, "")
    about = data if isinstance(data, str) else _packet_text(data)
    words = (f"{time:12.6f}", f"{kind:8}", node, arrow, other, about)
    return " ".join(word for word in words if word)


def _packet_text(data: bytes) -> str:
    try:
        messages: Iterable[object] = reader_of(data).unpack_untrusted(data)
    except DecodeError as error:
        return f"[{len(data)} bytes, undecodable: {error.reason}]"
    return f"[{len(data)} bytes] " + ", ".join(map(message_text, messages))


def record_of(line: Line) -> Record:
    """Return a line of the story in the form of a record."""
    return line.time, line.kind, line.member, "", line.sentence


def event_text(event: Event) -> str:
    """Return a short description of an event that is identical on every platform."""
    text = event_summary(event)
    return f"{text} {event.payload!r}" if isinstance(event, MessageReceived) else text


def event_summary(event: Event) -> str:
    """Return :func:`event_text` without the payload of a message."""
    kind = type(event).__name__
    if isinstance(event, Lagged):
        return f"{kind} missed={event.missed}"
    if isinstance(event, MessageReceived):
        return f"{kind} sender={event.sender} {event.delivery}"
    if isinstance(event, NameConflict):
        return f"{kind} {event.existing.name} other={event.other}"
    if isinstance(event, ContactLost | ContactRegained):
        return kind
    member = event.member
    accusers = f" accusers={','.join(event.accusers)}" if event.accusers else ""
    return f"{kind} {member.name} incarnation={member.incarnation} {event.reason}{accusers}"
