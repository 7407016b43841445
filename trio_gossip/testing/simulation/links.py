"""The simulated network: latency, loss, cuts, and hosts' refusals after a process has died."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any, Final, cast

import attrs

from trio_gossip.testing.simulation.arguments import directions, is_finite, shown

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Iterable

    from trio_gossip._model.addresses import Address
    from trio_gossip.testing.simulation.process import Process

TAIL_SECONDS: Final = 3.0
"""Longest delay drawn from the heavy tail, in seconds. A longer delay is equivalent to a loss."""

LATENCY_LONGEST: Final = 3600.0
"""Largest latency that may be configured, in seconds."""

_TAIL_ALPHA: Final = 1.2
_TAIL_SCALE: Final = 0.005


def _probability(_: object, attribute: attrs.Attribute[float], value: float) -> None:
    if not (is_finite(value) and 0.0 <= value <= 1.0):
        raise ValueError(f"{attribute.name} must be from 0 to 1, not {shown(value)}")


def _at_least(least: float) -> Callable[[object, attrs.Attribute[float], float], None]:
    def check(_: object, attribute: attrs.Attribute[float], value: float) -> None:
        if not (is_finite(value) and value >= least):
            raise ValueError(f"{attribute.name} must be {least:g} or more, not {shown(value)}")

    return check


def _mtu(_: object, __: object, value: int) -> None:
    if not (type(value) is int and is_finite(value) and value >= 0):
        raise ValueError(f"mtu must be a non-negative integer, not {shown(value)}")


def _pair(value: float | tuple[float, float]) -> tuple[float, float]:
    """Convert a single number to a fixed range. Leave other values for the validator."""
    return (value, value) if isinstance(value, (int, float)) else value


def _items(value: object) -> tuple[object, ...]:
    return cast("tuple[object, ...]", value) if isinstance(value, tuple) else ()


def _latency(_: object, __: object, value: object) -> None:
    pair = _items(value)
    numbers = [bound for bound in pair if isinstance(bound, (int, float)) and is_finite(bound)]
    if len(pair) == len(numbers) == 2 and 0.0 <= numbers[0] <= numbers[1] <= LATENCY_LONGEST:
        return
    raise ValueError(
        f"latency must be seconds or (low, high) up to {LATENCY_LONGEST:g}, not {shown(value)}"
    )


@attrs.frozen(kw_only=True)
class LinkFaults:
    """The faults of a simulated link. Probabilities apply per packet, unless stated otherwise.

    Attributes:
        latency: The one-way delay in seconds: a uniform range ``(low, high)``, or a fixed number.
            Packet order is not preserved.
        loss: The probability that a packet is dropped.
        burst: The probability that a loss burst starts (Gilbert-Elliott model). All packets are
            dropped until the burst ends at random, about ``burst_packets`` later.
        burst_packets: The mean length of a burst, in packets.
        duplicate: The probability that a packet arrives twice.
        reorder: The probability that a packet is delayed by up to ``hold`` seconds, so that others
            overtake it.
        hold: The maximum extra delay of a reordered packet, in seconds.
        tail: The probability of an extra heavy-tailed delay (Pareto, up to 3 s).
        corrupt: The probability that some bytes are changed. UDP's checksum would drop the packet.
            Here it is delivered if it is no longer well-formed, to exercise the parser.
        truncate: The probability that the end of a packet is cut off.
        mtu: The size in bytes above which packets are dropped, or 0 for no limit.
        dial_hang: The probability that a connection attempt gets no response.
        dial_refuse: The probability that a connection attempt is refused.
        stream_cut: The probability, per chunk sent, that a stream breaks in the middle of the
            chunk.
    """

    latency: tuple[float, float] = attrs.field(
        default=(0.0002, 0.001), converter=_pair, validator=_latency
    )
    loss: float = attrs.field(default=0.0, validator=_probability)
    burst: float = attrs.field(default=0.0, validator=_probability)
    burst_packets: float = attrs.field(default=8.0, validator=_at_least(1.0))
    duplicate: float = attrs.field(default=0.0, validator=_probability)
    reorder: float = attrs.field(default=0.0, validator=_probability)
    hold: float = attrs.field(default=0.05, validator=_at_least(0.0))
    tail: float = attrs.field(default=0.0, validator=_probability)
    corrupt: float = attrs.field(default=0.0, validator=_probability)
    truncate: float = attrs.field(default=0.0, validator=_probability)
    mtu: int = attrs.field(default=0, validator=_mtu)
    dial_hang: float = attrs.field(default=0.0, validator=_probability)
    dial_refuse: float = attrs.field(default=0.0, validator=_probability)
    stream_cut: float = attrs.field(default=0.0, validator=_probability)

    @property
    def is_plain(self) -> bool:
        """Return whether latency is the only thing that affects packets."""
        return not (
            self.loss
            or self.burst
            or self.duplicate
            or self.reorder
            or self.tail
            or self.corrupt
            or self.truncate
            or self.mtu
        )


class Links:
    """The links of a simulation. Their ends are identified by member names.

    Attributes:
        faults: The default faults, for links without faults of their own.
        injected: The number of times that each kind of fault actually affected traffic.
    """

    def __init__(
        self, rng: random.Random, faults: LinkFaults, changed: Callable[[], None] = lambda: None
    ) -> None:
        self._rng = rng
        self.faults = faults
        self.injected: Counter[str] = Counter()
        self._own: dict[tuple[str, str], LinkFaults] = {}
        self._cuts: Counter[tuple[str, str]] = Counter()
        self._clogs: dict[tuple[str, str], float] = {}
        self._bursts: set[tuple[str, str]] = set()
        self._plain = faults.is_plain
        self.changed = changed
        """Callback invoked after every change to the links."""

    # -- fault injection ----------------------------------------------------------------

    def change(self, **changes: Any) -> None:
        """Change the default faults, which apply to links without faults of their own."""
        self.faults = attrs.evolve(self.faults, **changes)
        self._settle()

    def change_one(self, source: str, target: str, **changes: Any) -> None:
        """Change the faults of the direction from ``source`` to ``target`` only."""
        self.set_one(source, target, attrs.evolve(self.between(source, target), **changes))

    def set_one(self, source: str, target: str, faults: LinkFaults | None) -> None:
        """Replace the faults of one direction, or restore the defaults if ``faults`` is None."""
        if faults is None:
            self._own.pop((source, target), None)
        else:
            self._own[source, target] = faults
        self._settle()

    def cut(self, pairs: Iterable[tuple[str, str]]) -> None:
        """Cut the given directions. With ``[("a", "b")]``, nothing from ``a`` reaches ``b``.

        Cuts are counted, so that they can overlap in time: each needs its own :meth:`mend`.
        """
        self._cuts.update(directions(pairs))
        self._settle()

    def mend(self, pairs: Iterable[tuple[str, str]]) -> None:
        """Undo one cut of each of the given directions."""
        self._cuts.subtract(directions(pairs))
        self._cuts = +self._cuts
        self._settle()

    def clog(self, pairs: Iterable[tuple[str, str]], until: float) -> None:
        """Delay all traffic in the given directions until the virtual time ``until``."""
        for pair in directions(pairs):
            self._clogs[pair] = max(until, self._clogs.get(pair, 0.0))
        self._settle()

    def forget_clogs(self, now: float) -> None:
        """Remove expired clogs, because links without any fault are simulated faster."""
        self._clogs = {pair: until for pair, until in self._clogs.items() if until > now}
        self._settle()

    @property
    def cut_pairs(self) -> list[tuple[str, str]]:
        """Return the directions that are currently cut."""
        return list(self._cuts)

    def heal(self) -> None:
        """Remove all cuts, clogs and per-link faults."""
        self._cuts.clear()
        self._clogs.clear()
        self._own.clear()
        self._settle()

    def _settle(self) -> None:
        self._plain = self.faults.is_plain and not (self._own or self._cuts or self._clogs)
        self._bursts.clear()
        self.changed()

    @property
    def has_own(self) -> bool:
        """Return whether any link has a clog or faults of its own."""
        return bool(self._own or self._clogs)

    # -- effects on traffic -------------------------------------------------------------

    def between(self, source: str, target: str) -> LinkFaults:
        """Return the faults of the direction from ``source`` to ``target``."""
        return self._own.get((source, target), self.faults) if self._own else self.faults

    def is_cut(self, source: str, target: str) -> bool:
        """Return whether the direction from ``source`` to ``target`` is cut."""
        return bool(self._cuts) and (source, target) in self._cuts

    def is_severed(self, one: str, other: str) -> bool:
        """Return whether either direction is cut, so that a stream cannot work."""
        return self.is_cut(one, other) or self.is_cut(other, one)

    def fate(
        self, source: str, target: str, data: bytes, now: float
    ) -> list[tuple[float, bytes]] | str:
        """Return the arrival time and bytes of each copy of a packet, or why it was lost."""
        rng = self._rng
        if self._plain:
            # A fast path for the usual network, which has only latency.
            low, high = self.faults.latency
            return [(now + low + (high - low) * rng.random(), data)]
        if self.is_cut(source, target):
            return self._lost("cut")
        faults = self.between(source, target)
        # A fault that is off draws no random number, so it leaves the run of a seed unchanged.
        if faults.mtu and len(data) > faults.mtu:
            return self._lost("mtu")
        if faults.burst and self._in_burst(source, target, faults):
            return self._lost("burst")
        if faults.loss and rng.random() < faults.loss:
            return self._lost("loss")
        copies = 1
        if faults.duplicate and rng.random() < faults.duplicate:
            self.injected["duplicate"] += 1
            copies = 2
        return [
            (self._arrival(source, target, faults, now), self._damaged(data, faults))
            for _ in range(copies)
        ]

    def _lost(self, reason: str) -> str:
        self.injected[reason] += 1
        return reason

    def _in_burst(self, source: str, target: str, faults: LinkFaults) -> bool:
        pair = (source, target)
        if pair in self._bursts:
            if self._rng.random() < 1.0 / faults.burst_packets:
                self._bursts.discard(pair)
                return False
            return True
        if self._rng.random() < faults.burst:
            self._bursts.add(pair)
            return True
        return False

    def _arrival(self, source: str, target: str, faults: LinkFaults, now: float) -> float:
        rng = self._rng
        low, high = faults.latency
        arrival = now + low + (high - low) * rng.random()
        if faults.reorder and rng.random() < faults.reorder:
            self.injected["reorder"] += 1
            arrival += faults.hold * rng.random()
        if faults.tail and rng.random() < faults.tail:
            self.injected["tail"] += 1
            arrival += min(TAIL_SECONDS, _TAIL_SCALE * rng.paretovariate(_TAIL_ALPHA))
        return max(arrival, self.clogged_until(source, target, now))

    def clogged_until(self, source: str, target: str, now: float) -> float:
        """Return the time at which a link's clog ends, or a past time if it is not clogged."""
        if not self._clogs:
            return 0.0
        until = self._clogs.get((source, target), 0.0)
        if until > now:
            self.injected["clog"] += 1
        return until

    def _damaged(self, data: bytes, faults: LinkFaults) -> bytes:
        rng = self._rng
        if faults.truncate and rng.random() < faults.truncate:
            self.injected["truncate"] += 1
            return data[: rng.randrange(len(data))]
        if faults.corrupt and rng.random() < faults.corrupt:
            self.injected["corrupt"] += 1
            spoiled = bytearray(data)
            for _ in range(rng.randint(1, 8)):
                spoiled[rng.randrange(len(spoiled))] ^= rng.randint(1, 255)
            return Spoiled(spoiled)
        return data

    def stream_delay(self, source: str, target: str, now: float) -> float:
        """Return the delay of one chunk of a stream, in seconds."""
        low, high = self.between(source, target).latency
        delay = low + (high - low) * self._rng.random()
        return max(delay, self.clogged_until(source, target, now) - now)

    def hits(self, kind: str, probability: float) -> bool:
        """Decide at random whether a stream fault occurs now, and count it if so."""
        if not probability or self._rng.random() >= probability:
            return False
        self.injected[kind] += 1
        return True

    def piece(self, data: bytes) -> bytes:
        """Return the random prefix of ``data`` that got through before its stream was cut."""
        return data[: self._rng.randrange(len(data) + 1)]


class Spoiled(bytes):
    """A packet that was corrupted in transit. The type stands in for a failed UDP checksum."""


REFUSALS_BURST: Final = 6
"""Burst size of the ICMP port-unreachable messages that one host sends to another. After the burst
the rate is one per second, as on Linux.
"""

BACKLOG_MAX: Final = 256
"""Size of the listen backlog of a process that cannot accept streams. Further connection attempts
get no response, and are retried after 1 s, 3 s, 7 s and so on.
"""


class KernelRefusals:
    """A model of the refusals that a host's kernel sends when no process is listening.

    The host of a killed process refuses every connection attempt, and refuses packets at a limited
    rate. A host that is down sends nothing, and refusals do not cross a cut.

    Args:
        links: The links between the hosts.
        rng: Decides which refusals are lost. It is separate from the links' generator, so that
            refusals do not change what happens to other packets.
    """

    def __init__(self, links: Links, rng: random.Random) -> None:
        self._links = links
        self._rng = rng
        self._hosts: dict[Address, str] = {}
        self._gone: dict[Address, None] = {}
        self._allowance: dict[tuple[Address, Address], tuple[float, float]] = {}

    def appeared(self, process: Process) -> None:
        """Record that a process listens at its address, which implies that its host is up."""
        self._hosts[process.address] = process.name
        self._gone.pop(process.address, None)

    def host_gone(self, address: Address) -> None:
        """Record that the host at ``address`` is down and no longer responds."""
        self._gone[address] = None

    def answers(self, process: Process, address: Address) -> bool:
        """Return whether a refusal from the host at an unused ``address`` can reach ``process``.

        If no process ever used the address, its host is assumed to be up and reachable.
        """
        host = self._hosts.get(address)
        if address in self._gone:
            return False
        return host is None or not self._links.is_severed(process.name, host)

    def refuse(
        self, process: Process, address: Address, now: float, *, arrived: bool = False
    ) -> float | None:
        """Return the time at which a refusal of its packet reaches ``process``, if ever.

        Args:
            process: The sender of the packet.
            address: The destination, where no process listens.
            now: The virtual time in seconds.
            arrived: True if the packet arrives at ``now``, and false if it is sent at ``now``.
        """
        if not process.config.kernel_evidence or not self.answers(process, address):
            return None
        key = (address, process.address)
        left, since = self._allowance.get(key, (float(REFUSALS_BURST), now))
        left = min(REFUSALS_BURST, left + (now - since))
        allowed = left >= 1.0
        self._allowance[key] = (left - 1.0 if allowed else left, now)
        if not allowed:
            self._links.injected["refusal_withheld"] += 1
            return None
        host = self._hosts.get(address, str(address))
        for source, target in ((process.name, host), (host, process.name))[arrived:]:
            faults = self._links.between(source, target)
            if faults.loss and self._rng.random() < faults.loss:
                return None
            now += self._rng.uniform(*faults.latency)
            now = max(now, self._links.clogged_until(source, target, now))
        return now
