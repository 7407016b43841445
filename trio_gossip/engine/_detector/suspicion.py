"""Suspicion timeouts that depend on the accusers' evidence.

As in Lifeguard's LHA-Suspicion, the timeout falls from a maximum to a minimum with the logarithm of
the number of confirmations. Unlike in memberlist, the minimum does not grow with the size of the
cluster. It depends on the evidence instead: short for a closed port, longer for silence, and
longest for a paused process. It is also scaled by the local health score.

An accuser's evidence only ever rises, in the order ``SILENT``, ``STALLED``, ``REFUSED``. A deadline
is never earlier than ``min_public`` after the suspicion became public here.
``docs/internals/probes_and_suspicions.md`` has the formula.
"""

from __future__ import annotations

import math
from enum import Enum, auto
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.failures import Evidence
from trio_gossip.codec.messages import ACCUSERS_MAX, AGE_MS_MAX, Suspect
from trio_gossip.engine._claims.policy import BaseSuspicion, Grounds

if TYPE_CHECKING:
    from trio_gossip._model.config.settings import Config

CONFIRMATIONS: Final = 2
"""Number of confirmations at which the timeout reaches its minimum (K), as in memberlist."""

OTHERS_BYTES_MAX: Final = 320
"""Maximum bytes for the accusers after the first in a suspect message. Those with the weakest
evidence are omitted. The message then fits the smallest packet with names of any length, which
matters because an oversized message would never be gossiped.
"""

NAME_HEAD_BYTES: Final = 3
"""Bytes that an encoded accuser needs in addition to its name, including its evidence."""

SPARE_ACCUSERS: Final = 2
"""Number of accusers that are kept beyond those that shorten the timeout, in case their evidence
changes the classification. Accusers that report ``REFUSED`` are kept up to the number that a
suspect message can carry.
"""


def classify(found: dict[str, Evidence], wanted: int) -> Evidence:
    """Return the overall evidence, given the evidence of each accuser.

    ``REFUSED`` requires two accusers, and so two paths, unless no confirmation is possible
    (``wanted`` is 0). Otherwise a single accuser whose connection was accepted makes it
    ``STALLED``, which has the longest timeout.
    """
    values = list(found.values())
    refused = values.count(Evidence.REFUSED)
    if refused >= 2 or (refused and not wanted):
        return Evidence.REFUSED
    if Evidence.STALLED in values:
        return Evidence.STALLED
    return Evidence.SILENT


class SuspicionStage(Enum):
    """The stage of a suspicion, which determines what happens when its timer fires."""

    PRIVATE = auto()
    """The suspicion has not been gossiped. The timer starts a recheck through new
    intermediaries.
    """
    PUBLIC = auto()
    """The suspicion has been gossiped. The timer sends the final ping."""
    FINAL_PING = auto()
    """The final ping has been sent. The timer declares the failure, unless an ack arrived."""


@attrs.define(slots=True, weakref_slot=False, eq=False)
class GradedSuspicion(BaseSuspicion):
    """A suspicion of one incarnation of a member, with each accuser's evidence.

    Only the ``SuspicionTracker`` changes the times and the stage.

    Attributes:
        incarnation: The suspected incarnation.
        started: Engine time at which the first accuser began to suspect the member.
        received: Engine time at which this member received or published the suspicion.
        wanted: Number of confirmations at which the timeout reaches its minimum (Lifeguard's K).
        found: The evidence of each accuser, in order of arrival.
        patience: Extra seconds to wait if this member is not an accuser. The accusers declare the
            failure, and other members do so only if the accusers have vanished.
        stage: The current stage.
        probed: Engine time at which this member's first failed probe began; ``inf`` if none.
        final: Engine time of the final ping. It is meaningful only in the last stage.
        due: The deadline as it was last computed.
        tried: The paths on which this member itself probed the suspect.
    """

    incarnation: int
    started: float
    received: float
    wanted: int
    found: dict[str, Evidence]
    patience: float = 0.0
    stage: SuspicionStage = SuspicionStage.PUBLIC
    probed: float = math.inf
    final: float = math.inf
    due: float = math.inf
    tried: tuple[str, ...] = ()

    @property
    def private(self) -> bool:
        return self.stage is SuspicionStage.PRIVATE

    @property
    def evidence(self) -> Evidence:
        """Return the overall evidence of all accusers."""
        return classify(self.found, self.wanted)

    @property
    def confirmations(self) -> int:
        """Return the number of independent accusers besides the first."""
        return len(self.found) - 1

    def confirm(self, name: str, evidence: Evidence) -> bool:
        """Record an accuser's evidence, and return whether the change is worth gossiping.

        It is if the accuser is one of the first ``wanted`` confirmations, or if the overall
        evidence has changed.
        """
        before = self.evidence
        known = self.found.get(name)
        if known is None:
            counts = len(self.found) <= self.wanted
            most = min(self.wanted + 1 + SPARE_ACCUSERS, ACCUSERS_MAX)
            if len(self.found) >= most and evidence is not Evidence.REFUSED:
                return False
            if len(self.found) >= ACCUSERS_MAX:
                return False
            self.found[name] = evidence
            return counts or self.evidence is not before
        if evidence <= known:
            return False
        self.found[name] = evidence
        return self.evidence is not before

    def duration(self, config: Config, health: int) -> float:
        """Return the suspicion timeout in seconds, counted from ``started``.

        Args:
            config: The settings with the minimum timeouts.
            health: The local health score. An unhealthy member gives suspects more time.
        """
        evidence = self.evidence
        floor = (config.floor_silent, config.floor_stalled, config.floor_refused)[evidence]
        floor *= 1 + health
        if evidence is Evidence.REFUSED:
            return floor
        if not self.wanted:
            return floor * config.solo_factor
        longest = config.max_factor * max(config.floor_silent * (1 + health), floor)
        confirmed = min(self.confirmations, self.wanted)
        share = math.log(confirmed + 1) / math.log(self.wanted + 1)
        return max(floor, longest - (longest - floor) * share)

    def deadline(self, config: Config, health: int) -> float:
        """Return the engine time at which the suspect is declared failed."""
        start = self.started + self.duration(config, health)
        return max(start, self.received + config.min_public) + self.patience

    def accusation(self, name: str, now: float) -> Suspect:
        """Return the suspect message to gossip, with the accusers, their evidence and the age."""
        (accuser, evidence), *others = self.found.items()
        age = min(max(int(1000 * (now - self.started)), 0), AGE_MS_MAX)
        room = OTHERS_BYTES_MAX
        rest: list[tuple[str, int]] = []
        # Strongest evidence first, so that receivers reach the same classification even if the list
        # is truncated.
        for other, found in sorted(others, key=lambda testimony: -testimony[1]):
            room -= len(other.encode()) + NAME_HEAD_BYTES
            if room < 0:
                break
            rest.append((other, int(found)))
        return Suspect(self.incarnation, name, accuser, int(evidence), age, tuple(rest))

    def grounds(self, now: float) -> Grounds:
        steps = [
            ("probed", self.probed),
            ("suspected", self.started),
            ("told", math.inf if self.private else self.received),
            ("final_ping", self.final if self.stage is SuspicionStage.FINAL_PING else math.inf),
        ]
        return Grounds(
            tuple(self.found),
            self.tried,
            self.evidence,
            tuple(self.found.items()),
            tuple((step, max(0.0, now - at)) for step, at in steps if at < math.inf),
        )
