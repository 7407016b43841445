"""Lifelines: idle streams to neighbours on the ring, which hosts close when their processes end.

Each member dials the next ones after it. Nothing is sent on a lifeline while it is held, so that
it costs no process anything; its end is a reason to look at once, and never a verdict.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from trio_gossip._model.failures import DialFailure, RefusalReason
from trio_gossip._model.members import MemberState
from trio_gossip._util.lru import LRUDict
from trio_gossip.codec.messages import LineHeld, LineOpen, LineReleased
from trio_gossip.engine._context import LIFELINE_PAUSE
from trio_gossip.engine._streams.exchanges import Session
from trio_gossip.engine.membership._digest import MARKS, mark_of

if TYPE_CHECKING:
    from trio_gossip._model.members import Member
    from trio_gossip.codec.messages import Frame, Refusal
    from trio_gossip.engine._context import Context
    from trio_gossip.engine._streams.exchanges import Exchange, Streams
    from trio_gossip.engine.membership._table import Entry

HOLDERS_MAX: Final = 8
"""Lifelines of others that are held here, one for each name. Further ones are refused as busy, and
dialled again later. It leaves room for the time in which tables disagree."""

CLEANING_IDLE: Final = 30.0
"""Seconds without a sign of the host that dialled after which ours asks it: only to clean up."""

SPARE_SECONDS: Final = 5.0
"""Seconds for which a lifeline to a member that is not next any more is kept: tables settle."""

PAUSE_MIN: Final = 2.0
"""Seconds until a lifeline that cannot be had, or that broke although its member lives, is dialled
again; twice as long each time."""

PAUSE_MAX: Final = 300.0
"""Longest pause before a lifeline is dialled again, and the only one where lifelines are not known
or not wanted. That member is probed meanwhile."""

TURN_SECONDS: Final = 0.05
"""Seconds by which each further neighbour looks later at one whose lifeline has broken: the first
look is enough, unless the member that looks has ended as well."""

UNANSWERED_SECONDS: Final = 2.0
"""Seconds of unanswered TCP keepalive probes after which a lifeline breaks."""

ENDED_SECONDS: Final = 30.0
"""Seconds for which it is remembered that the host of a member closed a lifeline in order."""

ENDED_MAX: Final = 64
"""Members whose lifelines ended lately that are remembered; the one that ended first is
forgotten."""

SILENCES: Final = (DialFailure.TIMED_OUT, DialFailure.UNREACHABLE)
"""How our own host gives one up, after it has asked the other one in vain."""


class _Lifeline(Session):
    """One lifeline, seen from one of its ends.

    Attributes:
        name: of the member at the other end.
        is_ours: whether this member dialled it.
        exchange: the id of its stream.
        is_watched: whether our host finds out when the other one is gone.
        since: engine time from which it is held; ``inf`` before.
        wanted: engine time at which its member was next the last time.
    """

    def __init__(self, lines: Lifelines, name: str, *, is_ours: bool) -> None:
        self._lines = lines
        self.name = name
        self.is_ours = is_ours
        self.exchange = 0
        self.is_watched = False
        self.since = math.inf
        self.wanted = math.inf

    @property
    def is_held(self) -> bool:
        """Whether both ends have agreed on it."""
        return self.since < math.inf

    def opened(self, exchange: Exchange) -> None:
        self._lines.opened(exchange, self)

    def frame(self, exchange: Exchange, frame: Frame) -> None:
        self._lines.on_frame(exchange, self, frame)

    def watched(self, exchange: Exchange, *, works: bool) -> None:
        self.is_watched = works

    def refused(self, exchange: Exchange, refusal: Refusal) -> None:
        # An older member does not know the frame, and one that wants no lifelines says the same.
        is_unknown = refusal.reason == RefusalReason.MALFORMED
        self._lines.back_off(self, PAUSE_MAX if is_unknown else PAUSE_MIN)

    def failed(self, exchange: Exchange, failure: DialFailure) -> None:
        self._lines.failed(self, failure)


class Lifelines:
    """All lifelines of this member, those that it dialled and those that it holds for others.

    When one breaks, a timer is set for the member that is to look: ``lifeline`` where the other
    host has closed it in order, ``port_closed`` where it was reset, ``unheard`` where TCP keepalive
    failed.
    """

    def __init__(self, context: Context, streams: Streams, *, watches: bool) -> None:
        self._context = context
        self._streams = streams
        config = context.config
        is_on = watches and config.kernel_evidence and config.detector != "memberlist"
        self._wanted_count = config.lifelines if is_on else 0
        self._is_keepalive_fast_enough = (
            config.floor_silent >= config.lifeline_idle + UNANSWERED_SECONDS
        )
        self._ours: dict[str, _Lifeline] = {}
        self._theirs: dict[str, _Lifeline] = {}
        self._next: list[str] = []
        self._pauses: dict[str, tuple[float, float]] = {}
        self._ended: LRUDict[str, tuple[float, int]] = LRUDict()

    def __len__(self) -> int:
        """How many there are in both directions, with those that are being dialled."""
        return len(self._ours) + len(self._theirs)

    @property
    def are_watched(self) -> bool:
        """Whether TCP keepalive watches all next members, so that this one need not ping them.
        That is never so if ``floor_silent`` is shorter than keepalive takes.
        """
        watched = [name in self._ours and self._ours[name].is_watched for name in self._next]
        return self._is_keepalive_fast_enough and bool(watched) and all(watched)

    def has_ended(self, name: str) -> bool:
        """Whether the host of a member has lately closed the lifeline that we dialled, in order and
        without a word of the process: no router does that for it.
        """
        at, life = self._ended.get(name, (-math.inf, 0))
        return self._context.now - at < ENDED_SECONDS and life == self._life_of(name)

    def _life_of(self, name: str) -> int:
        entry = self._context.table.get(name)
        return 0 if entry is None else entry.member.life

    def neighbours(self, member: Member) -> list[Entry]:
        """Members that may have lifelines to a member that is next to us as well: they know most of
        it.
        """
        entries = map(self._context.table.get, (*self._theirs, *self._ours))
        return [
            entry
            for entry in entries
            if entry is not None
            and entry.member.state is MemberState.ALIVE
            and entry.member.address != member.address
        ]

    # -- whom to hold on to -------------------------------------------------------------

    def tick(self) -> None:
        """With each round of probes, and soon after members have come or gone: drop members that
        are not next any more, and dial one that is. A member that was not next at the last look has
        to wait: tables that differ for a moment cost nothing.
        """
        context = self._context
        if not self._wanted_count:
            return
        before = self._next
        found = context.successors(context.now, self._is_eligible, self._wanted_count)
        self._next = [entry.member.name for entry in found]
        self._pauses = {name: self._pauses[name] for name in self._next if name in self._pauses}
        for name, line in list(self._ours.items()):
            if name in self._next:
                line.wanted = context.now
                continue
            entry = context.table.get(name)
            is_spare = context.now - line.wanted >= SPARE_SECONDS
            if is_spare or entry is None or not entry.member.is_active:
                self._release(line)
        missing = [
            entry.member
            for entry in found
            if entry.member.name not in self._ours
            and self._pauses.get(entry.member.name, (-math.inf, 0.0))[0] <= context.now
        ]
        if missing:
            context.timers.set(("lifelines", 0), context.now + LIFELINE_PAUSE)
        for member in missing:
            if member.name in before:
                self._dial(member)
                return

    def _is_eligible(self, entry: Entry) -> bool:
        return entry is not self._context.me and entry.member.state is MemberState.ALIVE

    def _dial(self, member: Member) -> None:
        line = self._ours[member.name] = _Lifeline(self, member.name, is_ours=True)
        line.exchange = self._streams.dial(
            line, member.address, member.name, self._context.config.stream_timeout
        )
        self._context.counters.increment("lifeline_dialled")

    def stop(self) -> None:
        """This member leaves, and says so on each lifeline."""
        self._context.timers.cancel(("lifelines", 0))
        for line in (*self._ours.values(), *self._theirs.values()):
            self._context.timers.cancel(("lifeline", line.name))
            self._release(line)
        self._next.clear()

    def _release(self, line: _Lifeline) -> None:
        """Close a lifeline on purpose: that says nothing of this process."""
        self._forget(line)
        exchange = self._streams.find(line.exchange)
        if exchange is not None:
            if line.is_held:
                self._streams.send(exchange, LineReleased())
            self._streams.close(exchange)

    def _forget(self, line: _Lifeline) -> None:
        lines = self._ours if line.is_ours else self._theirs
        if lines.get(line.name) is line:
            del lines[line.name]

    # -- what others want ---------------------------------------------------------------

    def on_open(self, exchange: Exchange, frame: LineOpen) -> None:
        """Another member wants to hold on to us: one that we know, and from its own host, or one
        from which its packets come, unless the transport vouches for it.
        """
        context = self._context
        entry = context.table.get(frame.source)
        if frame.target != context.name:
            self._streams.refuse(
                exchange, RefusalReason.WRONG_MEMBER, f"this is {context.name}"[:200]
            )
        elif not self._wanted_count:
            self._streams.refuse(exchange, RefusalReason.MALFORMED, "no lifelines here")
        elif context.leaving:
            self._streams.refuse(
                exchange, RefusalReason.LEAVING, f"{context.name} is leaving"[:200]
            )
        elif (
            entry is None
            or not entry.member.is_active
            or not (exchange.names or context.sends_from(entry.member, exchange.address.host))
        ):
            self._streams.refuse(exchange, RefusalReason.NOT_ADMITTED, "not known here")
        elif not self._make_room(frame.source):
            self._streams.refuse(exchange, RefusalReason.BUSY, "too many lifelines")
        else:
            former = self._theirs.get(frame.source)
            if former is not None:
                self._release(former)
            line = self._theirs[frame.source] = _Lifeline(self, frame.source, is_ours=False)
            line.exchange = exchange.id
            line.since = context.now
            exchange.session = line
            exchange.peer_name = frame.source
            self._streams.send(exchange, LineHeld())
            self._streams.keep_idle(exchange, CLEANING_IDLE)

    def _make_room(self, name: str) -> bool:
        """Whether there is a place for a member. Where all are taken, a member that is nearer
        before us on the ring gets that of the farthest one, which wants it by mistake or is a
        stranger: nothing but its name says who it is, and a lifeline may be held for ever.
        """
        if name in self._theirs or len(self._theirs) < HOLDERS_MAX:
            return True
        farthest = max(self._theirs, key=self._distance)
        if self._distance(name) >= self._distance(farthest):
            return False
        self._release(self._theirs[farthest])
        return True

    def _distance(self, name: str) -> int:
        """From a member to this one, the way that the ring goes."""
        return (mark_of(self._context.name) - mark_of(name)) % MARKS

    # -- what becomes of them -----------------------------------------------------------

    def opened(self, exchange: Exchange, line: _Lifeline) -> None:
        """The member has taken our stream."""
        self._streams.send(exchange, LineOpen(self._context.name, line.name))

    def on_frame(self, exchange: Exchange, line: _Lifeline, frame: Frame) -> None:
        """The other end is held, and from now on nothing is sent; or it is let go on purpose."""
        if isinstance(frame, LineHeld) and not line.is_held:
            line.since = self._context.now
            self._streams.keep_idle(exchange, self._context.config.lifeline_idle)
        elif isinstance(frame, LineReleased) and line.is_held:
            self._streams.close(exchange)
            self.back_off(line, PAUSE_MIN)
        else:
            self._streams.unexpected(exchange, frame)

    def back_off(self, line: _Lifeline, pause: float) -> None:
        """There is none for now. As long as that is so, the ring asks this member itself."""
        self._forget(line)
        if line.is_ours:
            self._pauses[line.name] = (self._context.now + pause, pause)

    def failed(self, line: _Lifeline, failure: DialFailure) -> None:
        """A lifeline broke, or could not be had."""
        context = self._context
        lasted = context.now - line.since
        _, before = self._pauses.get(line.name, (0.0, 0.0))
        again = PAUSE_MIN if lasted > PAUSE_MAX else min(max(2 * before, PAUSE_MIN), PAUSE_MAX)
        self.back_off(line, again)
        if not line.is_held:
            return
        context.counters.increment(f"lifeline_{failure.value}")
        if failure is DialFailure.ENDED and line.is_ours:
            # Where we were dialled we do not know whose host it was: others may live there too.
            self._ended.put(line.name, (context.now, self._life_of(line.name)), ENDED_MAX)
        if failure in SILENCES:
            context.timers.set(("unheard", line.name), context.now)
        elif failure is DialFailure.ENDED:
            key = ("lifeline", line.name)
            at = context.now + self._probe_rank(line) * TURN_SECONDS
            context.timers.set(key, min(at, context.timers.deadline(key)))
        elif failure is DialFailure.RESET and line.is_ours:
            # A firewall does that for a host that lives, and refuses the next stream as well: the
            # member is tried at once, but has the time of a suspect.
            context.timers.set(("port_closed", line.name), context.now)

    def _probe_rank(self, line: _Lifeline) -> int:
        """The direct predecessor looks at once, the one before it next, and then the others."""
        if line.is_ours and line.name in self._next:
            return self._next.index(line.name)
        return max(self._wanted_count, 1)
