"""How this member is reached: a member that can call others need not be one that others can call.

Soon after its start, and after each change of its address, a member asks two others to try the
address that it tells; later only if few others ping it, or nobody holds a stream to it any more. At
rest this costs nothing. That is the request with which helpers are asked for a third member, with
the asker as that one, so that older members help as well. libp2p calls the like AutoNAT, and Serf
has ``serf reachability``.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

from trio_gossip._model.failures import Reached
from trio_gossip._model.members import MemberState
from trio_gossip._util.lru import LRUDict
from trio_gossip.codec import DecodeError
from trio_gossip.codec._native.trial import Trial, pack_trial, trial_untrusted
from trio_gossip.codec.messages import Ack, IndirectPing
from trio_gossip.engine._detector.responder import NACK_FRACTION, RELAY_SECONDS_MIN
from trio_gossip.engine._probe import Probe, Way

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from trio_gossip._model.addresses import Address
    from trio_gossip._model.failures import Evidence
    from trio_gossip._model.members import Member
    from trio_gossip.engine._probe import ProbeTable
    from trio_gossip.engine.membership._table import Entry

FIRST_CHECK_SECONDS: Final = 3.0
"""Seconds until the first look. While others do not call, each pause is twice as long."""

SETTLE_SECONDS: Final = 1.0
"""Seconds after a change of address in which pings may still come to the former one."""

RECHECK_SECONDS: Final = 10.0
"""Most seconds until the look that confirms another finding."""

CHECK_INTERVAL_MAX: Final = 30.0
"""Longest time between two looks, and for which the calls of others count."""

WITNESSES: Final = 2
"""Members that have to find the same, so that no single one can lie. If there is but one on another
host, it is enough."""

CALLERS_MAX: Final = 8
"""Members whose pings are remembered, and whose answers to ours are looked at; the oldest is
forgotten."""

TRY_SECONDS: Final = 1.0
"""Seconds that a helper has to try an address."""

TRIALS_MAX: Final = 32
"""Addresses that a helper tries at once for those that live there; further requests are not
served."""


class _SelfProbe(Probe):
    """Helpers are asked for this member itself.

    Attributes:
        found: what each of them says.
    """

    def __init__(self, probes: ProbeTable, pinged: Mapping[str, tuple[float, Address]]) -> None:
        me = probes.context.me.member
        super().__init__(probes, me.name, me.address)
        self._pinged = pinged
        self.found: dict[str, Trial] = {}

    def answered(self, way: Way) -> None:
        raise AssertionError("a member has asked itself")

    def helper_answered(self, helper: str, ack: Ack) -> None:
        """An older helper says no more than that it has got our answer: to its ping, if one has
        come, or else by stream.
        """
        is_pinged = helper in self._pinged and self._pinged[helper][0] >= self.began
        trial = Trial(is_pinged, None if is_pinged else True)
        try:
            trial = trial_untrusted(ack.payload) if ack.payload else trial
        except DecodeError as error:
            self._context.counters.increment(f"packet_{error.reason}")
        self.found.setdefault(helper, trial)

    def helper_failed(self, helper: str) -> None:
        self.found[helper] = Trial(datagrams=False, streams=False)


class Reach:
    """Finds out how this member is reached, and tells a person if that is not well.

    Attributes:
        verdict: what two looks in a row have found.
        trouble: what is wrong, and what a person can do; empty while nothing is.
    """

    def __init__(self, probes: ProbeTable) -> None:
        self._context = probes.context
        self._probes = probes
        self._streams = probes.streams
        self.verdict = Reached.UNKNOWN
        self.trouble = ""
        self._last_result = Reached.UNKNOWN
        """What the last look has found."""
        self._pause = FIRST_CHECK_SECONDS
        self._since = 0.0
        self._was_held = False
        """Whether others held streams to us: if not any more, we ask again, once."""
        self._streams_work: bool | None = None
        self._pinged: LRUDict[str, tuple[float, Address]] = LRUDict()
        """Members that have sent us a ping, and when and from where."""
        self._round = _SelfProbe(probes, self._pinged)

    def start(self) -> None:
        """This member has appeared, or has another address: nothing is known yet."""
        self.stop()
        if not self.can_ask:
            return
        self.verdict = self._last_result = Reached.UNKNOWN
        self.trouble = ""
        self._pause = FIRST_CHECK_SECONDS
        self._since = self._context.now
        self._streams_work = None
        self._context.timers.set(("reach", 0), self._context.now + FIRST_CHECK_SECONDS)

    @property
    def can_ask(self) -> bool:
        """Whether members of this cluster try addresses for each other."""
        return self._context.traits.has_services

    def stop(self) -> None:
        """Ask nobody any more."""
        self._end_round()
        self._context.timers.cancel(("reach", 0))

    def pinged(self, name: str, source: Address) -> None:
        """A member has reached us with a ping."""
        self._pinged.put(name, (self._context.now, source), CALLERS_MAX)

    # -- asking -------------------------------------------------------------------------

    def tick(self) -> None:
        """Timer: do others call us? If not, have some try."""
        context = self._context
        wanted = self._quorum
        before = self._last_result
        is_reachable = wanted > 0 and self._evaluate(wanted)
        if not wanted:
            self._since = context.now  # from now on somebody could call
        self._end_round()
        if not is_reachable:
            helpers = self._pick_remote(WITNESSES) or context.peers(WITNESSES)
            for _ in self._round.ping_indirect(helpers, TRY_SECONDS, piggyback=False):
                context.counters.increment("reach_asked")
        pause = (
            self._pause
            if is_reachable or self._last_result is before
            else min(self._pause, RECHECK_SECONDS)
        )
        context.timers.set(("reach", 0), context.now + pause)
        self._pause = (
            CHECK_INTERVAL_MAX if is_reachable else min(2 * self._pause, CHECK_INTERVAL_MAX)
        )

    @property
    def _quorum(self) -> int:
        """Members that have to find the same."""
        table, is_remote = self._context.table, self._context.is_remote
        afar = (each for each in table if each.member.is_active and is_remote(each.member.address))
        return len([*islice(afar, WITNESSES)]) or min(WITNESSES, table.active - 1)

    def _pick_remote(self, count: int) -> Sequence[Entry]:
        """Some alive members on other hosts."""
        context = self._context

        def wanted(entry: Entry) -> bool:
            member = entry.member
            return member.state is MemberState.ALIVE and context.is_remote(member.address)

        return context.table.pick(count, wanted, context.rng)

    def _end_round(self) -> None:
        self._round.end()
        self._round = _SelfProbe(self._probes, self._pinged)

    # -- what it means ------------------------------------------------------------------

    def _evaluate(self, wanted: int) -> bool:
        """Compare all that is known; trouble has to be found twice. True when all is well."""
        datagrams = self._check_datagrams(wanted)
        streams = self._check_streams(wanted)
        if (
            datagrams is False
            and streams is None
            and self._context.now - self._since > CHECK_INTERVAL_MAX
        ):
            streams = False  # others whose datagrams we do not answer open streams
        match datagrams, streams:
            case True, True:
                result = Reached.YES
            case True, False:
                result = Reached.DATAGRAMS
            case False, True:
                result = Reached.STREAMS
            case False, False:
                result = Reached.NO
            case _:
                return False
        is_certain = result in (self._last_result, Reached.YES)
        self._last_result = result
        if is_certain and result is not self.verdict:
            self._conclude(result)
        return result is Reached.YES

    @property
    def _recent(self) -> float:
        """Since when the calls of others count."""
        return max(self._context.now - CHECK_INTERVAL_MAX, self._since + SETTLE_SECONDS)

    def _check_streams(self, wanted: int) -> bool | None:
        """Whether others can open streams to us; None if that is not known."""
        is_called = self._streams.had_inbound(self._recent)
        found = [trial.streams is not False for trial in self._round.found.values()]
        if is_called or found or self._was_held:  # else nothing is new
            tried = _combine(found, wanted)
            # A call may come to another address of ours than the one that was tried.
            self._streams_work = (is_called or None) if tried is None else tried
        self._was_held = self._streams.has_inbound or (self._was_held and not found)
        return self._streams_work

    def _check_datagrams(self, wanted: int) -> bool | None:
        """Both ways; None if that is not known."""
        context = self._context
        by_stream = [
            context.paths.lacks_datagrams(name)
            for name in context.paths.latest(CALLERS_MAX)
            if (entry := context.table.get(name)) and context.is_remote(entry.member.address)
        ]
        if len(by_stream) >= wanted and all(by_stream):
            return False
        since = self._recent
        callers = [source for at, source in self._pinged.values() if at > since]
        # A call from our own host says how others reach us only if there are no other hosts.
        if any(map(context.is_remote, callers)) or (callers and not self._pick_remote(1)):
            return True
        return _combine([trial.datagrams for trial in self._round.found.values()], wanted)

    def _conclude(self, verdict: Reached) -> None:
        """Tell a person, once."""
        context = self._context
        had_trouble = bool(self.trouble)
        self.verdict = verdict
        self.trouble = self._explain(verdict)
        if self.trouble or had_trouble:
            text = self.trouble or f"others reach this member at {context.me.member.address} again"
            context.outbox.remark(f"reach {verdict}", text)

    def _explain(self, verdict: Reached) -> str:
        at = self._context.me.member.address
        others = " and ".join(self._round.found) or "others"
        match verdict:
            case Reached.STREAMS:
                return (
                    f"no datagrams pass between this member at {at} and {others}, only streams,"
                    f" which makes all news slow: let UDP through to and from port {at.port}"
                )
            case Reached.DATAGRAMS:
                return (
                    f"{others} cannot open streams to this member at {at}, so that it gets long"
                    f" messages and state late or never: let TCP through to port {at.port}"
                )
            case Reached.NO:
                seen = [trial.seen and trial.seen.host for trial in self._round.found.values()]
                agree = len(seen) >= self._quorum and len(set(seen)) == 1
                host = seen[0] if agree else None  # no single member proposes one
                proposal = f": its packets come from {host}" if host else ""
                return (
                    f"{others} cannot reach this member at {at}, though it reaches them: let UDP"
                    f" and TCP through to port {at.port}, or tell others an address that leads to"
                    f" it, with advertise{proposal}"
                )
            case _:
                return ""


def _combine(found: Sequence[bool | None], wanted: int) -> bool | None:
    """What helpers say together: one that got through is enough, and for the contrary all of them
    are needed.
    """
    if any(found):
        return True
    return False if found.count(False) >= wanted else None


class _DialBack(Probe):
    """Two pings and a stream. ``ended`` hears whether datagrams pass, and whether streams do."""

    def start(
        self, member: Member, seconds: float, ended: Callable[[bool, bool | None], None]
    ) -> None:
        """Try both ways at once."""
        self._ends = self.began + seconds
        self._ended = ended
        self._ways: set[Way] = set()
        self.wait(self.began + seconds / 2)
        self.ping()
        self.dial(member, seconds)

    def step(self) -> None:
        if self._context.now >= self._ends:
            self._finish()
            return
        self.wait(self._ends)
        if Way.DIRECT not in self._ways:
            self.ping()

    def answered(self, way: Way) -> None:
        self._ways.add(way)
        if Way.DIRECT in self._ways and self.stream is None:
            self._finish()

    def stream_failed(self, found: Evidence) -> None:
        if Way.DIRECT in self._ways:
            self._finish()

    def _finish(self) -> None:
        self.end()
        self._ended(Way.DIRECT in self._ways, Way.STREAM in self._ways if self.dials else None)


class Witness:
    """Tries the addresses of members that ask how they are reached."""

    def __init__(self, probes: ProbeTable) -> None:
        self._context = probes.context
        self._probes = probes
        self._requesters: set[Address] = set()
        """From where the requests came that are being served."""

    def on_request(self, request: IndirectPing) -> None:
        """Try the address of this member, if that is the one that we know.

        The answer goes to where the request came from, as no other one may lead to that member. A
        stranger gets no more bytes than it sent, and nobody can have us try another address.
        """
        context = self._context
        entry = context.table.get(request.target)
        source = context.raw_source
        longest = Ack(request.sequence, pack_trial(Trial(False, False, source)))
        if (
            source is None
            or entry is None
            or entry is context.me
            or entry.member.address != request.address
            or len(self._requesters) >= TRIALS_MAX
            or source in self._requesters
            or not (context.table.knows_address(source) or context.spend_allowance(longest))
        ):
            context.counters.increment("relay_refused")
            return

        def ended(datagrams: bool, streams: bool | None) -> None:
            self._requesters.remove(source)
            answer = Ack(request.sequence, pack_trial(Trial(datagrams, streams, source)))
            context.outbox.packet(source, request.target, answer, piggyback=False)

        dial_back = _DialBack(self._probes, request.target, request.address)
        if dial_back.number() is not None:
            self._requesters.add(source)
            seconds = NACK_FRACTION * request.budget / 1000
            dial_back.start(entry.member, min(max(seconds, RELAY_SECONDS_MIN), TRY_SECONDS), ended)
