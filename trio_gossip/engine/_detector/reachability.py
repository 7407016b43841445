"""Reachability self-check: find out whether other members can reach the advertised address.

A member behind a firewall or NAT may reach others while they cannot reach it. In SWIM this shows
only as repeated false failures. Here a member asks two others to dial it back, by datagram and by
stream, and logs what to fix. libp2p's AutoNAT and ``serf reachability`` serve a similar purpose.

A dial-back is requested soon after startup and after each change of address, unless inbound traffic
already proves reachability. Later it is requested only if inbound pings or streams cease, so a
healthy member sends nothing. The request is an ordinary ping-req whose target is the requester, so
a peer without dial-back support still gives a useful response.

The result is diagnostic, and never changes membership. One success proves that a path works,
whereas a problem must be found in two consecutive checks.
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
from trio_gossip.engine._probe import AckPath, Probe

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from trio_gossip._model.addresses import Address
    from trio_gossip._model.failures import Evidence
    from trio_gossip._model.members import Member
    from trio_gossip.engine._probe import ProbeTable
    from trio_gossip.engine.membership._table import Entry

FIRST_CHECK_SECONDS: Final = 3.0
"""Seconds until the first check. The interval doubles while reachability is not confirmed."""

SETTLE_SECONDS: Final = 1.0
"""Seconds after a change of address during which inbound traffic is ignored, because it may have
been sent to the previous address.
"""

RECHECK_SECONDS: Final = 10.0
"""Maximum seconds until the check that confirms a changed result."""

CHECK_INTERVAL_MAX: Final = 30.0
"""Maximum seconds between two checks. Inbound traffic counts as evidence for the same time."""

WITNESSES: Final = 2
"""Number of members that must agree on a problem, so that a single liar cannot cause a report. If
only one member runs on another host, that member is enough.
"""

CALLERS_MAX: Final = 8
"""Maximum number of members whose latest pings are remembered, and whose acks are considered. The
oldest is forgotten first.
"""

TRY_SECONDS: Final = 5.0
"""Maximum seconds that an intermediary has for a dial-back, whose stream needs several round trips.
It has less if the next check comes sooner.
"""

TRIALS_MAX: Final = 32
"""Maximum number of dial-backs that a member runs concurrently for others. Further requests are
dropped.
"""


class _SelfProbe(Probe):
    """A set of ping-reqs whose target is this member itself.

    Attributes:
        found: The result from each intermediary, by name.
    """

    def __init__(self, probes: ProbeTable, pinged: Mapping[str, tuple[float, Address]]) -> None:
        me = probes.context.me.member
        super().__init__(probes, me.name, me.address)
        self._pinged = pinged
        self.found: dict[str, Trial] = {}

    def answered(self, path: AckPath) -> None:
        """Do nothing: a self-probe has no direct ping or stream ping that could be acked."""

    def intermediary_acked(self, intermediary: str, ack: Ack) -> None:
        """Record an intermediary's result.

        A peer without dial-back support sends an empty ack, which means only that it reached this
        member. It did so by datagram if its ping arrived here, and otherwise by stream.
        """
        is_pinged = intermediary in self._pinged and self._pinged[intermediary][0] >= self.began
        trial = Trial(is_pinged, None if is_pinged else True)
        try:
            trial = trial_untrusted(ack.payload) if ack.payload else trial
        except DecodeError as error:
            self._context.counters.increment(f"packet_{error.reason}")
        self.found.setdefault(intermediary, trial)

    def intermediary_nacked(self, intermediary: str) -> None:
        self.found[intermediary] = Trial(datagrams=False, streams=False)


class Reach:
    """The periodic check of this member's reachability, which logs any problem that it finds.

    Attributes:
        verdict: The confirmed result. A problem needs two consecutive checks.
        trouble: A description of the problem and its remedy; empty if there is no problem.
    """

    def __init__(self, probes: ProbeTable) -> None:
        self._context = probes.context
        self._probes = probes
        self._streams = probes.streams
        self.verdict = Reached.UNKNOWN
        self.trouble = ""
        self._last_result = Reached.UNKNOWN
        """The result of the latest check, which may be unconfirmed."""
        self._pause = FIRST_CHECK_SECONDS
        self._since = 0.0
        self._was_held = False
        """True if other hosts had streams open to us. When the last closes, streams are rechecked
        once.
        """
        self._streams_work: bool | None = None
        self._pinged: LRUDict[str, tuple[float, Address]] = LRUDict()
        """The time and source address of the latest ping from each member."""
        self._round = _SelfProbe(probes, self._pinged)

    def start(self) -> None:
        """Discard all results and schedule the first check, at startup or on a change of
        address.
        """
        self.stop()
        if not self.can_ask:
            return
        self.verdict = Reached.UNKNOWN
        self._last_result = Reached.UNKNOWN
        self.trouble = ""
        self._pause = FIRST_CHECK_SECONDS
        self._since = self._context.now
        self._streams_work = None
        self._context.timers.set(("reach", 0), self._context.now + FIRST_CHECK_SECONDS)

    @property
    def can_ask(self) -> bool:
        """Return whether the cluster's wire format supports dial-backs."""
        return self._context.traits.has_services

    def stop(self) -> None:
        self._end_round()
        self._context.timers.cancel(("reach", 0))

    def pinged(self, name: str, source: Address) -> None:
        self._pinged.put(name, (self._context.now, source), CALLERS_MAX)

    # -- requests -----------------------------------------------------------------------

    def tick(self) -> None:
        """Evaluate the evidence, and request dial-backs unless all paths work (timer callback)."""
        context = self._context
        wanted = self._quorum
        before = self._last_result
        is_reachable = wanted > 0 and self._evaluate(wanted)
        if not wanted:
            self._since = context.now  # With no peers, a lack of inbound traffic means nothing.
        self._end_round()
        pause = (
            self._pause
            if is_reachable or self._last_result is before
            else min(self._pause, RECHECK_SECONDS)
        )
        if not is_reachable:
            intermediaries = self._pick_remote(WITNESSES) or context.peers(WITNESSES)
            seconds = min(pause, TRY_SECONDS)
            for _ in self._round.ping_indirect(intermediaries, seconds, piggyback=False):
                context.counters.increment("reach_asked")
        context.timers.set(("reach", 0), context.now + pause)
        self._pause = (
            CHECK_INTERVAL_MAX if is_reachable else min(2 * self._pause, CHECK_INTERVAL_MAX)
        )

    @property
    def _quorum(self) -> int:
        table = self._context.table
        is_remote = self._context.is_remote
        afar = (
            entry for entry in table if entry.member.is_active and is_remote(entry.member.address)
        )
        return len([*islice(afar, WITNESSES)]) or min(WITNESSES, table.active - 1)

    def _pick_remote(self, count: int) -> Sequence[Entry]:
        """Return up to ``count`` random alive members on other hosts."""
        context = self._context

        def wanted(entry: Entry) -> bool:
            member = entry.member
            return member.state is MemberState.ALIVE and context.is_remote(member.address)

        return context.table.pick(count, wanted, context.rng)

    def _end_round(self) -> None:
        self._round.end()
        self._round = _SelfProbe(self._probes, self._pinged)

    # -- evaluation ---------------------------------------------------------------------

    def _evaluate(self, wanted: int) -> bool:
        """Update the verdict, and return whether both datagrams and streams work.

        A problem becomes the verdict only when it is found twice in a row.
        """
        datagrams = self._check_datagrams(wanted)
        streams = self._check_streams(wanted)
        if (
            datagrams is False
            and streams is None
            and self._context.now - self._since > CHECK_INTERVAL_MAX
        ):
            streams = False  # Peers that get no ack open a stream ping, and no stream has arrived.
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
        """Return the engine time from which inbound traffic counts as evidence."""
        return max(self._context.now - CHECK_INTERVAL_MAX, self._since + SETTLE_SECONDS)

    def _check_streams(self, wanted: int) -> bool | None:
        """Return whether other members can open streams to this member, or None if unknown."""
        is_called = self._streams.had_inbound(self._recent)
        found = [trial.streams is not False for trial in self._round.found.values()]
        if is_called or found or self._was_held:  # Otherwise there is no new evidence.
            tried = _combine(found, wanted)
            # A dial-back outranks an inbound stream, which may have reached another of our
            # addresses.
            self._streams_work = (is_called or None) if tried is None else tried
        self._was_held = self._streams.has_inbound or (self._was_held and not found)
        return self._streams_work

    def _check_datagrams(self, wanted: int) -> bool | None:
        """Return whether datagrams pass in both directions, or None if unknown."""
        context = self._context
        by_stream = [
            context.paths.lacks_datagrams(name)
            for name in context.paths.latest(CALLERS_MAX)
            if (entry := context.table.get(name)) and context.is_remote(entry.member.address)
        ]
        # This comes first, because an inbound ping proves only one direction: it still arrives if
        # our outbound datagrams are blocked. Acks need no age limit, because our own probes keep
        # renewing them, and one ack by datagram clears a member's record.
        if len(by_stream) >= wanted and all(by_stream):
            return False
        # Pings must expire: when inbound datagrams become blocked, nothing replaces the last ones.
        since = self._recent
        callers = [source for at, source in self._pinged.values() if at > since]
        # A ping from our own host says nothing about the network. It counts only if no member on
        # another host is alive, because ``tick`` then asks local members for the dial-back too.
        if any(map(context.is_remote, callers)) or (callers and not self._pick_remote(1)):
            return True
        return _combine([trial.datagrams for trial in self._round.found.values()], wanted)

    def _conclude(self, verdict: Reached) -> None:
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
                    f"only streams work between this member at {at} and {others}, not datagrams,"
                    f" which delays all gossip: let UDP through to and from port {at.port}"
                )
            case Reached.DATAGRAMS:
                return (
                    f"{others} cannot open streams to this member at {at}, so that it gets long"
                    f" messages and state late or never: let TCP through to port {at.port}"
                )
            case Reached.NO:
                seen = [trial.seen and trial.seen.host for trial in self._round.found.values()]
                agree = len(seen) >= self._quorum and len(set(seen)) == 1
                # Suggest a host only if all intermediaries agree.
                host = seen[0] if agree else None
                proposal = f": its packets come from {host}" if host else ""
                return (
                    f"{others} cannot reach this member at {at}, although it can reach them: let"
                    f" UDP and TCP through to port {at.port}, or set advertise to an address that"
                    f" they can reach{proposal}"
                )
            case _:
                return ""


def _combine(found: Sequence[bool | None], wanted: int) -> bool | None:
    """Combine dial-back results: True if any succeeded, False if ``wanted`` failed, else None."""
    if any(found):
        return True
    return False if found.count(False) >= wanted else None


class _DialBack(Probe):
    """A dial-back for another member: up to two pings and a stream ping.

    ``ended`` is called with whether datagrams work, and whether streams work (None if not tried).
    """

    def start(
        self, member: Member, seconds: float, ended: Callable[[bool, bool | None], None]
    ) -> None:
        """Send the first ping and the stream ping in parallel."""
        self._ends = self.began + seconds
        self._ended = ended
        self._paths: set[AckPath] = set()
        self.wait(self.began + seconds / 2)
        self.ping()
        self.dial(member, seconds)

    def step(self) -> None:
        if self._context.now >= self._ends:
            self._finish()
            return
        self.wait(self._ends)
        if AckPath.DIRECT not in self._paths:
            self.ping()

    def answered(self, path: AckPath) -> None:
        self._paths.add(path)
        if AckPath.DIRECT in self._paths and self.stream is None:
            self._finish()

    def stream_failed(self, found: Evidence) -> None:
        if AckPath.DIRECT in self._paths:
            self._finish()

    def _finish(self) -> None:
        self.end()
        self._ended(
            AckPath.DIRECT in self._paths, AckPath.STREAM in self._paths if self.dials else None
        )


class Witness:
    """The server side of the reachability check, which dials members back on request."""

    def __init__(self, probes: ProbeTable) -> None:
        self._context = probes.context
        self._probes = probes
        self._requesters: set[Address] = set()
        """Source addresses of the requests in progress."""

    def on_request(self, request: IndirectPing) -> None:
        """Dial a member back, if the requested address is the address in our table.

        The response goes to the source of the request, because no other address may reach that
        member. An unknown source gets no more bytes than it sent, and a request cannot direct
        traffic to an address outside the table.
        """
        context = self._context
        entry = context.table.get(request.target)
        source = context.raw_source
        longest = Ack(request.sequence, pack_trial(Trial(False, False, source)))
        if (
            source is None  # only narrows the type: a ping-req always comes in a datagram
            or entry is None
            or entry is context.me
            or entry.member.address != request.address
            or len(self._requesters) >= TRIALS_MAX
            # One at a time for each source, so that a single requester cannot take every slot.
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
        # Without a free sequence number, the request is dropped.
        if dial_back.ensure_sequence() is not None:
            self._requesters.add(source)
            seconds = NACK_FRACTION * request.budget / 1000
            dial_back.start(entry.member, min(max(seconds, RELAY_SECONDS_MIN), TRY_SECONDS), ended)
