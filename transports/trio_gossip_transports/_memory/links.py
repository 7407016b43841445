"""The link model of the in-memory network: latency, random faults and cuts between two hosts."""

from __future__ import annotations

import math
import random
from typing import Final, TypedDict

import attrs
import trio

STREAM_BUFFER_BYTES: Final = 65_536
"""Bytes buffered in each direction of a stream before the writer blocks."""


REFUSALS_BURST: Final = 6
"""Burst of refusals allowed from one host to another, followed by one per second, as on Linux."""


class Signal:
    """A reusable wake-up signal. Unlike with events, a task can wait for several at once."""

    __slots__ = ("_waiting",)

    def __init__(self) -> None:
        self._waiting: dict[trio.CancelScope, None] = {}

    def notify(self) -> None:
        """Wake all tasks that are waiting now. Tasks that wait later are not affected."""
        for scope in self._waiting:
            scope.cancel()

    def notify_at(self, time: float) -> None:
        """Wake the tasks that are waiting now when trio's clock reaches ``time``, at the latest."""
        for scope in self._waiting:
            scope.deadline = min(scope.deadline, time)

    @staticmethod
    async def wait_any(*signals: Signal, until: float = math.inf) -> None:
        """Wait until any of ``signals`` is notified, or until trio's clock reaches ``until``."""
        scope = trio.CancelScope(deadline=until)
        for signal in signals:
            signal._waiting[scope] = None
        try:
            with scope:
                await trio.sleep_forever()
        finally:
            for signal in signals:
                signal._waiting.pop(scope, None)  # the same signal may be passed twice


def _check_probability(_: object, attribute: attrs.Attribute[float], value: float) -> None:
    if not 0.0 <= value <= 1.0:
        raise ValueError(f"{attribute.name} must be from 0 to 1, not {value}")


def _as_range(latency: float | tuple[float, float]) -> tuple[float, float]:
    low, high = latency if isinstance(latency, tuple) else (latency, latency)
    if not 0.0 <= low <= high < math.inf:
        raise ValueError(
            f"latency must be seconds, or a (low, high) range of seconds, not {latency}"
        )
    return low, high


@attrs.frozen
class Faults:
    """The fault settings for one direction between two hosts. Probabilities are per datagram.

    Attributes:
        latency: One-way delay in seconds, uniform in ``(low, high)``. Varying latency does not
            reorder datagrams.
        loss: Probability that a datagram is dropped.
        duplicate: Probability that a datagram arrives twice.
        reorder: Probability that a datagram is delayed, so that later ones overtake it.
        hold: Extra delay in seconds for a reordered datagram.
        datagrams: If False, a firewall drops all datagrams.
        streams: If False, a firewall drops new dials. Open streams are not affected.
    """

    latency: tuple[float, float] = attrs.field(default=(0.0005, 0.0005), converter=_as_range)
    loss: float = attrs.field(default=0.0, validator=_check_probability)
    duplicate: float = attrs.field(default=0.0, validator=_check_probability)
    reorder: float = attrs.field(default=0.0, validator=_check_probability)
    hold: float = attrs.field(default=0.02, validator=attrs.validators.ge(0.0))
    datagrams: bool = attrs.field(default=True, validator=attrs.validators.instance_of(bool))
    streams: bool = attrs.field(default=True, validator=attrs.validators.instance_of(bool))


class FaultChanges(TypedDict, total=False):
    """Changes to :class:`Faults`. A setting that is omitted or None keeps its value."""

    latency: float | tuple[float, float] | None
    loss: float | None
    duplicate: float | None
    reorder: float | None
    hold: float | None
    datagrams: bool | None
    streams: bool | None


class Path:
    """One direction of the link between two hosts.

    Each path has its own random generators, seeded from the network's seed and the two host names.
    trio runs ready tasks in random order, so a shared generator would make runs irreproducible.
    """

    __slots__ = (
        "_order",
        "_refusals",
        "_refusals_at",
        "_rng",
        "_stream_rng",
        "changed",
        "cut_since",
        "faults",
    )

    def __init__(self, faults: Faults, seed: object, source: str, target: str) -> None:
        self.faults = faults
        self.cut_since: float | None = None
        """Time of the cut on trio's clock, or None if the path is not cut."""
        self.changed = Signal()
        """Notified when the path is cut or restored."""
        self._order = -math.inf
        self._refusals = float(REFUSALS_BURST)
        self._refusals_at = 0.0
        self._rng = random.Random(f"{seed} packets {source}:{target}")
        self._stream_rng = random.Random(f"{seed} streams {source}:{target}")

    @classmethod
    def cut_for_good(cls, since: float) -> Path:
        """Return a cut path that belongs to no network, so that nothing heals it."""
        path = cls(Faults(), 0, "", "")
        path.cut_since = since
        return path

    def change(self, faults: Faults) -> None:
        """Replace the fault settings. If this lifts a firewall, blocked dials are retried."""
        is_opened = faults.streams and not self.faults.streams
        self.faults = faults
        if is_opened:
            self.changed.notify()

    def plan(self, now: float) -> tuple[list[float], bool]:
        """Return the arrival times of a datagram's copies, and whether it is reordered.

        A lost datagram has no arrival times. All five random numbers are always drawn, so that
        changing one fault's probability does not affect the outcome for other datagrams.
        """
        draws = [self._rng.random() for _ in range(5)]
        faults = self.faults
        if draws[0] < faults.loss:
            return [], False
        is_held = draws[2] < faults.reorder
        arrivals = [self._arrival(now, draws[3], is_held=is_held)]
        if draws[1] < faults.duplicate:
            arrivals.append(self._arrival(now, draws[4], is_held=False))
        return arrivals, is_held

    def _arrival(self, now: float, draw: float, *, is_held: bool) -> float:
        arrival = max(self._order, now + self._delay(draw))
        if is_held:
            return arrival + self.faults.hold
        self._order = arrival
        return arrival

    def plan_refusal(self, now: float) -> float | None:
        """Return the arrival time of a refusal, or None if it is lost or rate-limited.

        A refusal is scheduled in advance, when the datagram that causes it is sent. It is therefore
        exempt from the path's ordering, and does not delay ordinary datagrams.
        """
        draws = [self._rng.random() for _ in range(5)]
        since, self._refusals_at = self._refusals_at, max(self._refusals_at, now)
        self._refusals = min(REFUSALS_BURST, self._refusals + (self._refusals_at - since))
        if self._refusals < 1.0:
            return None
        self._refusals -= 1.0
        return None if draws[0] < self.faults.loss else now + self._delay(draws[3])

    def _delay(self, draw: float) -> float:
        low, high = self.faults.latency
        return low + draw * (high - low)

    def stream_latency(self) -> float:
        """Draw the latency in seconds for one chunk of a stream."""
        return self._stream_rng.uniform(*self.faults.latency)

    def has_arrived(self, arrival: float) -> bool:
        """Return whether data due at ``arrival`` has arrived. A cut holds data until it heals."""
        if arrival > trio.current_time():
            return False
        return self.cut_since is None or arrival < self.cut_since

    async def wait_arrival(self, arrival: float, *signals: Signal, until: float = math.inf) -> None:
        """Wait until :meth:`has_arrived` may have changed, a signal fires, or ``until`` passes."""
        # Data held by a cut arrives on heal(), not at a set time. Decide that from the time of the
        # cut and never from the clock, which may have advanced since the caller checked.
        is_held_by_cut = self.cut_since is not None and arrival >= self.cut_since
        await Signal.wait_any(
            self.changed, *signals, until=until if is_held_by_cut else min(arrival, until)
        )
