"""An attempt to reach a member on all paths: the time of each step, and what was found."""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING, Final

from trio_gossip._model.failures import Evidence
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Suspect
from trio_gossip.engine._probe import Probe, Way

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from trio_gossip._model.members import Member
    from trio_gossip.engine._claims.rules import Claims
    from trio_gossip.engine._probe import ProbeTable

UNVERIFIED_STAGES: Final = 2
"""Further stages with other helpers when neither the target nor any helper was heard of. After them
nobody is accused."""

GRACE: Final = 0.01
"""Seconds beyond twice the timeout for nacks that were sent at their last moment."""


class Step(Enum):
    """What an attempt does when its timer fires."""

    REPEAT = auto()
    """Ping again: one packet may be lost."""
    INDIRECT = auto()
    """No answer: ask helpers, and try a stream."""
    REPEAT_INDIRECT = auto()
    """Ping again while the helpers try."""
    EVALUATE = auto()
    """The time of all of them is over."""


class Outcome(Enum):
    """How an attempt ended."""

    ANSWERED = auto()
    """The member lives."""
    FOUND = auto()
    """It did not answer; ``findings`` has the witnesses."""
    NOTHING = auto()
    """Nobody at all answered, and by now that says more of us than of the member."""


class DetectorProbe(Probe):
    """A probe, by whatever rules: what it finds also says something of the network.

    Attributes:
        target: the member as it was at the beginning.
    """

    compares = True

    def __init__(self, probes: ProbeTable, target: Member) -> None:
        super().__init__(probes, target.name, target.address)
        self.target = target

    def record_ack(self, way: Way, *, is_prompt: bool) -> None:
        """Note an answer. If only streams work, that is worth a counter that somebody may watch."""
        context = self._context
        if way is not Way.DIRECT:
            by_stream = way is Way.STREAM
            context.counters.increment(
                "probe_acked_by_stream" if by_stream else "probe_acked_indirectly"
            )
            return
        context.counters.increment("probe_acked")
        context.answer_times.record(context.now - self.began)
        if is_prompt:
            self.record_loss(lost=False)

    def record_loss(self, *, lost: bool) -> None:
        """Of a suspect there may be no answer at all: its silence says nothing of the network."""
        if self.target.state is MemberState.ALIVE:
            self._context.record_probe(lost=lost)


class ProbeRound(DetectorProbe):
    """A member is asked directly, then through helpers and by stream.

    Args:
        askings: leads the answers here.
        claims: knows which suspicions are private.
        target: the member as it is at the beginning.
        accused: the incarnation that is in doubt.
        ended: hears when it is over, unless it was ended from outside.

    Attributes:
        own: what this node itself found by stream.
        broke: whether its host has closed a lifeline to us, and a quick look got no answer.
        closed: whether the host did so in order, which is its last word if it is silent now.
        unheard: seconds for which nothing had been heard of the target at the beginning.
    """

    def __init__(
        self,
        probes: ProbeTable,
        claims: Claims,
        target: Member,
        accused: int,
        ended: Callable[[ProbeRound, Outcome], None],
    ) -> None:
        super().__init__(probes, target)
        context = self._context
        self._claims = claims
        self._ended = ended
        self._rto = context.round_trips.timeout(target.name, context.awareness.score)
        self._next = Step.REPEAT
        self._accuses = False
        self._stages = 0
        self._stage: Collection[str] = ()
        """The helpers that were asked last. Those before them may still say something."""
        self._used: Collection[str] = ()
        self.accused = accused
        self.own = Evidence.SILENT
        self.lifeline_broke = self.closed = False
        self.silent_for = 0.0

    def start(
        self, *, wide: bool = False, accuses: bool = False, besides: Collection[str] = ()
    ) -> bool:
        """Ask for the first time; False when too many questions are open.

        Args:
            wide: ask helpers at once.
            accuses: each ping brings what is held against the target, so that it refutes.
            besides: names of helpers that were asked before; others know more.
        """
        if self.number() is None:
            return False
        self._accuses, self._used = accuses, tuple(besides)
        if wide:
            self._start_indirect_stage()
        else:
            self._ping_and_wait(Step.REPEAT, self.began + self._rto / 2)
        return True

    def step(self) -> None:
        match self._next:
            case Step.REPEAT:
                self.record_loss(lost=True)
                self._ping_and_wait(Step.INDIRECT, self.began + self._rto)
            case Step.INDIRECT:
                self._start_indirect_stage()
            case Step.REPEAT_INDIRECT:
                self._ping_and_wait(Step.EVALUATE, self._context.now + self._rto + GRACE)
            case _:
                self._evaluate()

    def escalate(self) -> None:
        """Something says that no answer will come: do not wait for it."""
        if not self._stages:
            self._start_indirect_stage()

    def _ping_and_wait(self, then: Step, at: float) -> None:
        context = self._context
        entry = context.table.get(self.name)
        member = self.target if entry is None else entry.member
        # What was held against it may have been refuted since, and others told us.
        if (self._accuses and self.accused >= member.incarnation) or (
            member.state is MemberState.SUSPECT and not self._claims.is_private(self.name)
        ):
            # The buddy system: the suspect learns of it from the very ping that it can answer.
            self.ping(Suspect(max(self.accused, member.incarnation), self.name, context.name))
        else:
            self.ping(piggyback=True)
        self._next = then
        self.wait(at)

    def _start_indirect_stage(self) -> None:
        """Ask helpers, and try a stream beside them."""
        context = self._context
        self._stages += 1
        self._ping_and_wait(Step.REPEAT_INDIRECT, context.now + self._rto)
        helpers = context.peers(context.config.helpers, besides=self.target, after=self._used)
        self._stage = self.ping_indirect(helpers, 2 * self._rto, piggyback=True)
        self._used = (*self._used, *self._stage)
        self.dial(self.target, 2 * self._rto)

    # -- what comes back ----------------------------------------------------------------

    def answered(self, way: Way) -> None:
        context = self._context
        self.record_ack(way, is_prompt=self._next is Step.REPEAT)
        if way is Way.DIRECT:
            context.round_trips.record(
                self.name, context.now - self.began, is_late=self._stages > 0
            )
        if way is not Way.HELPER:
            context.paths.answered(self.name, by_stream=way is Way.STREAM)
        context.awareness.apply(-1)
        context.guard.heard()
        self._finish(Outcome.ANSWERED)

    def helper_failed(self, helper: str) -> None:
        if self._have_all_failed or self.is_conclusive:
            self._evaluate()

    def stream_failed(self, found: Evidence) -> None:
        self.own = max(self.own, self._context.effective_evidence(found))
        if self.is_conclusive:
            self._evaluate()

    def port_closed(self) -> None:
        self.escalate()

    # -- what it means ------------------------------------------------------------------

    @property
    def _have_all_failed(self) -> bool:
        """True when every helper of this stage failed: all that can come has come."""
        return bool(self._stage) and all(name in self.nacks for name in self._stage)

    @property
    def is_conclusive(self) -> bool:
        """True when more answers would change nothing: two paths say that the process is gone."""
        return self.own is Evidence.REFUSED and Evidence.REFUSED in self.nacks.values()

    @property
    def _finding(self) -> Evidence:
        """What this node says of the target."""
        return Evidence.REFUSED if self.closed and self.own is Evidence.SILENT else self.own

    @property
    def findings(self) -> dict[str, Evidence]:
        """Each accuser, this node first, and what it found."""
        return {self._context.name: self._finding, **self.nacks}

    def _evaluate(self) -> None:
        """No answer. What does that say of the target, and what of us?

        Helpers of all stages count: if nobody is left to be asked after others were silent, this
        node is not the only witness.
        """
        context = self._context
        if self.is_stalled:
            self.own = context.effective_evidence(Evidence.STALLED)
        if self.nacks:
            context.guard.heard()
            if self._have_all_failed:
                context.awareness.apply(-1)  # we work; it is the target that does not
        elif self.helpers and self._finding is not Evidence.REFUSED:
            context.awareness.apply(+1)
            context.guard.silent(context.now)
            if self._stages <= UNVERIFIED_STAGES:
                context.counters.increment("probe_unverified")
                self._start_indirect_stage()
                return
            if context.now < context.guard.trusted_at:
                self._finish(Outcome.NOTHING)
                return
        context.counters.increment("probe_failed")
        self._finish(Outcome.FOUND)

    def _finish(self, outcome: Outcome) -> None:
        self.end()
        self._ended(self, outcome)
