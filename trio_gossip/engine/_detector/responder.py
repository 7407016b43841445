"""Answering pings, and asking on behalf of a member that cannot reach another one."""

from __future__ import annotations

import math
from collections import Counter
from functools import partial
from typing import TYPE_CHECKING, Final

from trio_gossip._model.failures import Evidence
from trio_gossip._model.members import MemberState
from trio_gossip._util.lru import LRUDict
from trio_gossip.codec.messages import Ack, Nack
from trio_gossip.engine._probe import Probe

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.addresses import Address
    from trio_gossip._model.members import Member
    from trio_gossip.codec.messages import IndirectPing, Ping
    from trio_gossip.engine._anti_entropy.summaries import AntiEntropy
    from trio_gossip.engine._claims.builder import ClaimBuilder
    from trio_gossip.engine._detector.lifelines import Lifelines
    from trio_gossip.engine._probe import ProbeTable, Way

NACK_FRACTION: Final = 0.8
"""A relay answers "I could not reach it either" at this share of the time that its requester
has left (Lifeguard paper, section IV-A). memberlist waits its whole probe timeout, so that
at its defaults no nack is ever in time."""

RELAY_SECONDS_MIN: Final = 0.04
"""Least seconds for which a relay keeps its place, however little time its requester claims to
have. Otherwise places would be free again at once, and one packet of requests without time would
make us send a few dozen to the member named in them, as often as it comes."""

STREAM_SECONDS_MIN: Final = 0.01
"""Least patience of a relay's stream; it is closed with the relay in any case."""

NACKED_SECONDS: Final = 60.0
"""Seconds for which this node remembers that it reported a member as not answering."""

NACKED_MAX: Final = 256
"""Members of which this one, as a helper, said that they do not answer. Beyond it the oldest is
forgotten."""

RELAYS_EACH_MAX: Final = 16
"""Pings made at once for one requester, who has a few doubts at a time and asks others as well;
further requests are not served."""

RELAYS_MAX: Final = 256
"""Pings made for others at once; further requests are counted and not served."""


class _RelayedProbe(Probe):
    """We ask for another member. ``ended`` hears what was found; None if the target answered.

    By memberlist's rules one ping is all. Otherwise a second one and a stream follow halfway, so
    that what we say confirms or refutes, and tells what the kernel said.
    """

    compares = True  # a member that is asked through helpers hears little otherwise

    def __init__(
        self,
        probes: ProbeTable,
        target: Member,
        patience: float,
        ended: Callable[[Evidence | None], None],
    ) -> None:
        super().__init__(probes, target.name, target.address)
        self._target = target
        self._ends = self.began + patience
        self._ended = ended
        self._again = self._context.config.detector != "memberlist"
        self._found = Evidence.SILENT

    def start(self, *, has_ended: bool) -> None:
        """Ask, and by stream at once if our own lifeline says that the process ``has_ended``."""
        if self._again and has_ended:
            self.step()
        else:
            self.wait((self.began + self._ends) / 2 if self._again else self._ends)
            self.ping(piggyback=True)

    def step(self) -> None:
        if not self._again:
            self._finish(Evidence.STALLED if self.is_stalled else self._found)
            return
        self._again = False
        self.wait(self._ends)
        self.ping(piggyback=True)
        self.dial(self._target, max(self._ends - self._context.now, STREAM_SECONDS_MIN))

    def answered(self, way: Way) -> None:
        self._finish(None)

    def stream_failed(self, found: Evidence) -> None:
        self._found = found
        if found is Evidence.REFUSED:
            self._finish(found)  # a reset cannot be forged from afar: there is no more to know

    def port_closed(self) -> None:
        if self._again:
            self.step()

    def _finish(self, found: Evidence | None) -> None:
        self.end()
        self._ended(found)


class PingResponder:
    """The answering side of the failure detector."""

    def __init__(
        self,
        probes: ProbeTable,
        known: ClaimBuilder,
        anti_entropy: AntiEntropy,
        lifelines: Lifelines,
    ) -> None:
        self._context = probes.context
        self._probes = probes
        self._known = known
        self._lifelines = lifelines
        self._anti_entropy = anti_entropy
        self._relays = Counter["Address | None"]()
        """How many pings are made for whom; None stands for all at addresses that nobody tells."""
        self._nacked: LRUDict[str, float] = LRUDict()

    def ping(self, message: Ping, source: Address) -> None:
        """Somebody asks whether we are there."""
        context = self._context
        if message.target != context.name:
            context.counters.increment("ping_for_another")
            return
        context.is_duplicate = False
        sender = context.table.get(message.source)
        reply_to = message.reply_to
        to = source if reply_to is None or not context.table.knows_address(reply_to) else reply_to
        if sender is None or sender.member.state is MemberState.FAILED:
            # It lives, perhaps at another port, and we missed its return: let it speak up. This
            # goes before the ack, for at an address that we do not know there may be no
            # room for both, and only this one mends anything. One that is reaped would stay unknown
            # here for as long as its tombstone lasts.
            held = self._known.claim_to_refute(message.source)
            if held is not None:
                context.reply(to, message.source, held)
        summary, explanation = self._anti_entropy.answer(message, to)
        context.reply(to, message.source, Ack(message.sequence, summary=summary), explanation)

    def request(self, message: IndirectPing, source: Address) -> None:
        """A member asks us to ping a third one: only one that we know, at its own address.

        A target address out of the request, or an answer to a stranger, would make us a tool to
        send packets at anybody. And a requester that holds the member elsewhere must not hear that
        it answers: it answers us, and a wrong address would be taken for a good one for ever. Of
        one that we do not know we say that we cannot reach it: a requester that missed its end and
        the time in which others remembered that would find no witness, and keep it for ever.

        All requests from addresses that nobody tells share the places of one requester.
        """
        context = self._context
        entry = context.table.get(message.target)
        slot_key = source if context.table.knows_address(source) else None
        requester = self._requester(message, source)
        if (
            entry is context.me
            or requester is None
            or self._relays[slot_key] >= RELAYS_EACH_MAX
            or self._relays.total() >= RELAYS_MAX
        ):
            context.counters.increment("relay_refused")
            return
        if entry is None or entry.member.address != message.address:
            context.counters.increment("relay_elsewhere")
            if message.want_nack:
                context.reply(requester, message.source, Nack(message.sequence))
            return
        # The requester must have the nack before its round ends; memberlist's relay waits its
        # own whole probe timeout, which at the defaults is always too late.
        config = context.config
        longest = config.awareness_max * config.probe_interval
        patience = min(max(NACK_FRACTION * message.budget / 1000, RELAY_SECONDS_MIN), longest)
        ended = partial(self._ended, message, requester, slot_key)
        relayed = _RelayedProbe(self._probes, entry.member, patience, ended)
        if relayed.number() is not None:
            self._relays[slot_key] += 1
            relayed.start(has_ended=self._lifelines.has_ended(message.target))

    def _requester(self, request: IndirectPing, source: Address) -> Address | None:
        """Where the answer to a request goes; None for a stranger, who gets none.

        That is where the member is reached that it names. If nobody reaches that one, it may live
        nevertheless, and has to hear who is gone: it gets no more bytes than it sent.
        """
        table = self._context.table
        if table.knows_address(source):
            return source
        sender = table.get(request.source)
        if sender is not None and sender.member.is_active:
            return sender.member.address
        was_here = sender or table.tombstone(request.source, now=self._context.now)
        longest = Nack(request.sequence, int(Evidence.REFUSED))
        return source if was_here and self._context.spend_allowance(longest) else None

    def _ended(
        self, request: IndirectPing, to: Address, slot_key: Address | None, found: Evidence | None
    ) -> None:
        """Tell the requester what came of it."""
        context, name = self._context, request.target
        self._relays[slot_key] -= 1
        if not self._relays[slot_key]:
            del self._relays[slot_key]
        reply: Ack | Nack = Ack(request.sequence)
        if found is not None:
            if found is Evidence.SILENT and self._lifelines.has_ended(name):
                found = Evidence.REFUSED  # the last word of its host
            self._nacked.put(name, context.now, NACKED_MAX)
            reply = Nack(request.sequence, int(context.effective_evidence(found)))
        if found is None or request.want_nack:
            context.outbox.packet(
                to, request.source, reply, piggyback=context.table.knows_address(to)
            )

    def recently_nacked(self, name: str) -> bool:
        """Whether this node told somebody lately that it could not reach a member."""
        return self._context.now - self._nacked.get(name, -math.inf) <= NACKED_SECONDS
