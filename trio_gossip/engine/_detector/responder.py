"""The responding side of the failure detector: acks to pings, and indirect probes (ping-req).

Acks and ping-reqs are SWIM's, and nacks are Lifeguard's. Unlike memberlist, an intermediary times
its nack by the requester's remaining time, so that the nack arrives before the probe ends. With the
evidence detector, the intermediary also tries a stream and reports its evidence in the nack.

Source addresses can be forged, so these invariants prevent reflection and amplification:

- An intermediary probes only a member in its own table, at the address in that table.
- An unknown address receives no more bytes than it sent.
- Concurrent indirect probes are limited, both per requester and in total.
"""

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
    from trio_gossip.engine._claims.refutation import Refutation
    from trio_gossip.engine._detector.lifelines import Lifelines
    from trio_gossip.engine._probe import AckPath, ProbeTable

NACK_FRACTION: Final = 0.8
"""Fraction of the requester's remaining time after which an intermediary sends its nack (Lifeguard
paper, section IV-A). memberlist waits for its whole probe timeout, so with its defaults no nack
ever arrives in time.
"""

RELAY_SECONDS_MIN: Final = 0.04
"""Minimum seconds for which an unanswered indirect probe keeps its slot, however little time the
requester claims to have. Otherwise slots would be freed immediately, and each packet full of
zero-timeout requests would make this member send a few dozen packets to their target.
"""

STREAM_SECONDS_MIN: Final = 0.01
"""Minimum timeout in seconds of an intermediary's stream ping. The stream is closed when the
indirect probe ends in any case.
"""

NACKED_SECONDS: Final = 60.0
"""Seconds for which an intermediary remembers that it reported a member as unreachable."""

NACKED_MAX: Final = 256
"""Maximum number of members that an intermediary remembers having reported as unreachable. The
oldest is forgotten first.
"""

RELAYS_EACH_MAX: Final = 16
"""Maximum number of concurrent indirect probes for one requester. Further requests are dropped. A
requester normally probes only a few members at a time, and uses other intermediaries too.
"""

RELAYS_MAX: Final = 256
"""Maximum number of concurrent indirect probes for all requesters together. Further requests are
counted and dropped.
"""


class _RelayedProbe(Probe):
    """A probe on behalf of another member.

    With memberlist's rules, this is a single ping. Otherwise a second ping and a stream ping follow
    at half the timeout, so that a nack is reliable enough to confirm a suspicion and carries kernel
    evidence. ``ended`` is called with the evidence, or with None if the target acked.
    """

    # Send digests: a member that is only reachable indirectly gets few other updates.
    carries_summary = True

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
        """Send the first ping.

        If ``has_ended``, our own lifeline to the target has closed, so the stream ping starts
        immediately too.
        """
        if self._again and has_ended:
            self.step()
        else:
            self.wait((self.began + self._ends) / 2 if self._again else self._ends)
            self.ping(piggyback=True)

    def step(self) -> None:
        if not self._again:
            self._finish(Evidence.STALLED if self.is_target_stalled else self._found)
            return
        self._again = False
        self.wait(self._ends)
        self.ping(piggyback=True)
        self.dial(self._target, max(self._ends - self._context.now, STREAM_SECONDS_MIN))

    def answered(self, path: AckPath) -> None:
        self._finish(None)

    def stream_failed(self, found: Evidence) -> None:
        self._found = found
        if found is Evidence.REFUSED:
            self._finish(found)  # Conclusive: an off-path attacker cannot forge a TCP reset.

    def port_closed(self) -> None:
        if self._again:
            self.step()

    def _finish(self, found: Evidence | None) -> None:
        self.end()
        self._ended(found)


class PingResponder:
    """The handler of inbound pings and ping-reqs."""

    def __init__(
        self,
        probes: ProbeTable,
        known: ClaimBuilder,
        anti_entropy: AntiEntropy,
        lifelines: Lifelines,
        refutation: Refutation,
    ) -> None:
        self._context = probes.context
        self._probes = probes
        self._known = known
        self._refutation = refutation
        self._lifelines = lifelines
        self._anti_entropy = anti_entropy
        self._relays = Counter["Address | None"]()
        """Number of running indirect probes by requester. All unknown addresses share the key
        None.
        """
        self._nacked: LRUDict[str, float] = LRUDict()

    def ping(self, message: Ping, source: Address) -> None:
        """Ack a ping that is addressed to this member."""
        context = self._context
        if message.target != context.name:
            context.counters.increment("ping_for_another")
            return
        if message.source != context.name:  # a process with the same name speaks for no peer
            context.is_duplicate = False
            self._refutation.accepted_by(message.source)
        sender = context.table.get(message.source)
        reply_to = message.reply_to
        to = source if reply_to is None or not context.table.knows_address(reply_to) else reply_to
        if sender is None or sender.member.state is MemberState.FAILED:
            # The sender is alive, perhaps at another port, and we missed its return. Send the claim
            # that it must refute, or a reaped member would stay unknown here until its tombstone
            # expires. The claim precedes the ack because the byte allowance of an unknown address
            # may not cover both, and only the claim repairs the table.
            held = self._known.claim_to_refute(message.source)
            if held is not None:
                context.reply(to, message.source, held)
        summary, explanation = self._anti_entropy.answer(message, to)
        context.reply(to, message.source, Ack(message.sequence, summary=summary), explanation)

    def request(self, message: IndirectPing, source: Address) -> None:
        """Handle a ping-req, but probe only a known member at its known address.

        Trusting the address in the request, or responding to any source, would let an attacker aim
        this member's packets at anyone. Also, a requester that has a different address for the
        target must not get an ack, or it would keep the wrong address forever.

        An unknown target or a different address gets a nack. Otherwise a requester that missed a
        failure until the others had forgotten the member would never get a confirmation, and would
        keep that member forever.

        All requests from unknown addresses share the slots of a single requester.
        """
        context = self._context
        entry = context.table.get(message.target)
        slot_key = source if context.table.knows_address(source) else None
        requester = self._requester(message, source)
        if (
            entry is context.me  # we would ping ourselves, which tests no path to the target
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
        # The nack must arrive before the requester's round ends. memberlist's intermediary waits
        # for its own whole probe timeout, which with the defaults is always too late.
        config = context.config
        # The budget is only the requester's word, and must not hold a slot for longer than a probe
        # round takes at the worst local health.
        longest = config.awareness_max * config.probe_interval
        patience = min(max(NACK_FRACTION * message.budget / 1000, RELAY_SECONDS_MIN), longest)
        ended = partial(self._ended, message, requester, slot_key)
        relayed = _RelayedProbe(self._probes, entry.member, patience, ended)
        # Without a free sequence number, no ping can be sent, and a nack would blame the target.
        # `ProbeTable.allocate_sequence` counts the dropped request as `questions_full`.
        if relayed.ensure_sequence() is not None:
            self._relays[slot_key] += 1
            relayed.start(has_ended=self._lifelines.has_ended(message.target))

    def _requester(self, request: IndirectPing, source: Address) -> Address | None:
        """Return the address for the response to a ping-req, or None if it gets no response.

        This is the source if a member has that address, and otherwise the address of the active
        member that the request names as its sender. A sender that has failed or left may be alive
        but unreachable, and still needs to learn which members are gone. Its response goes to the
        source, provided that it is no larger than the packet received.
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
        """Free the requester's slot, and send the ack or nack."""
        context = self._context
        name = request.target
        self._relays[slot_key] -= 1
        if not self._relays[slot_key]:
            del self._relays[slot_key]
        reply: Ack | Nack = Ack(request.sequence)
        if found is not None:
            if found is Evidence.SILENT and self._lifelines.has_ended(name):
                found = Evidence.REFUSED  # The host closed our lifeline before it fell silent.
            self._nacked.put(name, context.now, NACKED_MAX)
            reply = Nack(request.sequence, int(context.effective_evidence(found)))
        if found is None or request.want_nack:
            context.outbox.packet(
                to, request.source, reply, piggyback=context.table.knows_address(to)
            )

    def recently_nacked(self, name: str) -> bool:
        """Return whether this member recently failed to reach ``name`` as an intermediary."""
        return self._context.now - self._nacked.get(name, -math.inf) <= NACKED_SECONDS
