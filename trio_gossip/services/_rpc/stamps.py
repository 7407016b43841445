"""Stamps, which tell a server how long the caller of each request waits; see ``lateness.py``.

The stamps of a batch share one frame, which precedes their requests. A frame for each call would
cost both ends nearly as much as the request itself. All times are on the caller's clock.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple

from trio_gossip._model.failures import Outcome
from trio_gossip.codec import DecodeError
from trio_gossip.codec.messages import Answer

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

STAMPS_PER_FRAME: Final = 256
"""Maximum number of calls whose deadlines share a frame. Further calls get another frame."""

_WRITTEN_AT: Final = Struct("!d")
"""The start of the payload: the time at which the batch was handed to the stream."""

_STAMP: Final = Struct("!Qdd")
"""A call's number, the time at which its request was queued, and its deadline."""

pack_stamp: Final[Callable[[int, float, float], bytes]] = _STAMP.pack
"""Encode the stamp of one call from those three values."""


class StampFrame(NamedTuple):
    """The stamps of some requests that wait for the writer.

    Attributes:
        position: The number of frames in the batch before the first of these requests.
        number: The number of that call. It is also the frame's, as the codec is slow for 0.
        stamps: The results of :func:`pack_stamp`.
    """

    position: int
    number: int
    stamps: list[bytes]

    def complete(self, now: float) -> Answer:
        """Return the frame, for a batch that is written now."""
        return Answer(self.number, Outcome.STAMPS, _WRITTEN_AT.pack(now) + b"".join(self.stamps))


def unpack_stamps(frame: Answer) -> tuple[float, Iterator[tuple[int, float, float]]]:
    """Return when a frame was written, and the arguments of :func:`pack_stamp` for each stamp.

    Raises:
        DecodeError: The frame does not hold 1 to ``STAMPS_PER_FRAME`` whole stamps.
    """
    stamps = frame.payload[_WRITTEN_AT.size :]
    count, rest = divmod(len(stamps), _STAMP.size)
    if rest or frame.more or not 0 < count <= STAMPS_PER_FRAME:
        raise DecodeError("field")
    (written_at,) = _WRITTEN_AT.unpack_from(frame.payload)
    return written_at, _STAMP.iter_unpack(stamps)
