"""The memory that the large frames of all inbound streams share.

A stream reserves a large frame's whole size at once, so a frame that has room can always be
completed. A stream without room is not read, and TCP holds its sender back. Smaller frames, such as
pings and ordinary tables, reserve nothing and never wait. A stream's timeouts end its reservation.
"""

from __future__ import annotations

from typing import Final

import attrs
import trio

LARGE_BYTES: Final = 1024 * 1024
"""Size above which a frame needs a reservation."""


@attrs.define(eq=False)
class Reservation:
    """One frame's share of a :class:`FrameBudget`.

    Attributes:
        size: The reserved bytes.
        wait_over: Set when the frame has room, or the reservation has been released.
    """

    size: int
    wait_over: trio.Event = attrs.field(factory=trio.Event)


class FrameBudget:
    """A number of bytes that is granted in the order of the requests, so that no frame starves."""

    def __init__(self, capacity: int) -> None:
        self._capacity = capacity
        self._reservations: list[Reservation] = []
        """At most one for each stream, oldest first. Those that have room precede the others."""

    def reserve(self, size: int) -> Reservation:
        """Queue a frame. One that exceeds the whole budget gets room when it is alone."""
        reservation = Reservation(min(size, self._capacity))
        self._reservations.append(reservation)
        self._grant()
        return reservation

    def release(self, reservation: Reservation) -> None:
        """Give up a frame's room, or its place in the queue."""
        self._reservations.remove(reservation)
        reservation.wait_over.set()
        self._grant()

    def _grant(self) -> None:
        room = self._capacity
        for reservation in self._reservations:
            room -= reservation.size
            if room < 0:
                return
            reservation.wait_over.set()
