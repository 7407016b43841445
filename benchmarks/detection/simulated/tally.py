"""Results of a simulated case: detection times, false positives and traffic."""

from __future__ import annotations

import math
from collections import Counter
from typing import Any, Self

import attrs


@attrs.define
class Tally:
    """Results of one case with one profile. Tallies of several runs can be added.

    Attributes:
        suspicion: Seconds from each failure to the first suspicion, even one local to the prober.
        dead: Seconds until the first member declares the victim failed.
        known: Seconds until the last member does; infinite if a member never did.
        false_deaths: Declarations of healthy members as failed, counted at each observer.
        false_both: The false deaths whose observer was healthy too.
        false_subjects: Healthy members that any member declared failed, summed over runs.
        sick_episodes: Episodes in which a live member was paused, slow or cut off.
        sick_deaths: The episodes in which a healthy member declared that member failed.
        suspicions: Suspicion events, counted at each observer, including those of dead members.
        packets: Number of datagrams that all members sent.
        bytes: Total size of those datagrams.
        node_seconds: Members multiplied by seconds, the divisor for rates.
        runs: Number of seeds included.
        counts: Additional counters of the case, by name.
        seconds: Additional times of the case, by name.
    """

    suspicion: list[float] = attrs.Factory(list)
    dead: list[float] = attrs.Factory(list)
    known: list[float] = attrs.Factory(list)
    false_deaths: int = 0
    false_both: int = 0
    false_subjects: int = 0
    sick_episodes: int = 0
    sick_deaths: int = 0
    suspicions: int = 0
    packets: int = 0
    bytes: int = 0
    node_seconds: float = 0.0
    runs: int = 0
    counts: Counter[str] = attrs.Factory(Counter)
    seconds: dict[str, list[float]] = attrs.Factory(dict)

    def __iadd__(self, other: Self) -> Self:
        for field in attrs.fields(Tally):
            mine = getattr(self, field.name)
            theirs = getattr(other, field.name)
            if isinstance(mine, dict) and not isinstance(mine, Counter):
                for key, values in theirs.items():
                    mine[key] = [*mine.get(key, []), *values]
            else:
                setattr(self, field.name, mine + theirs)
        return self

    @property
    def packet_rate(self) -> float:
        """Return the datagrams sent per member and second."""
        return self.packets / self.node_seconds if self.node_seconds else math.nan

    @property
    def byte_rate(self) -> float:
        """Return the datagram bytes sent per member and second."""
        return self.bytes / self.node_seconds if self.node_seconds else math.nan

    @property
    def suspicion_rate(self) -> float:
        """Return the suspicion events per member and minute."""
        return 60.0 * self.suspicions / self.node_seconds if self.node_seconds else math.nan

    def as_json(self) -> dict[str, Any]:
        """Return all fields for JSON, which has no infinity: infinite times become null."""
        found = attrs.asdict(self)
        for key in ("suspicion", "dead", "known"):
            found[key] = [finite(value) for value in found[key]]
        found["seconds"] = {
            key: [finite(value) for value in values] for key, values in self.seconds.items()
        }
        return found


def finite(value: float) -> float | None:
    """Return ``value`` rounded to microseconds, or None if it is infinite."""
    return round(value, 6) if math.isfinite(value) else None
