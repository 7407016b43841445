"""Mutants of probe responses: acks, nacks and indirect probes."""

from tests.mutants.catalogue import mutant
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Ack
from trio_gossip.engine._context import Context
from trio_gossip.engine._detector import responder
from trio_gossip.engine._detector.responder import PingResponder
from trio_gossip.engine._probe import ProbeTable


@mutant("al8n/memberlist 175: two names with one address counted as two helpers")
def intermediaries_are_identified_by_name(patch):
    """Distinguish intermediaries and peers by name instead of by address."""

    def peers(original, self, count, *, besides=None, after=()):
        def wanted(entry):
            member = entry.member
            is_target = besides is not None and member.name == besides.name
            return member.state is MemberState.ALIVE and entry is not self.me and not is_target

        return self.table.pick(count, wanted, self.rng)

    patch.wrap(Context, "peers", peers)


@mutant(
    "memberlist: the helper waits its own whole probe timeout, which is over when the asker's"
    " round is",
    point=1,
)
def the_nack_comes_too_late(patch):
    """Send a nack after the requester has timed out, so that the requester blames itself."""
    patch.value(responder, "NACK_FRACTION", 1.25)


@mutant("al8n/memberlist, tests of its core: nacks of one peer hid that all others were silent")
def nack_sender_is_not_checked(patch):
    """Count a nack without checking its sender, and as often as it arrives."""

    def on_nack(original, self, nack):
        probe = self._numbers.get(nack.sequence)
        for sequence, intermediary in probe.intermediaries.items() if probe else ():
            if intermediary.name not in probe.nacks:
                nack.sequence = sequence
        original(self, nack)

    patch.wrap(ProbeTable, "on_nack", on_nack)


@mutant("icgood/swim-protocol: any ack, also a late or repeated one, ended the present probe")
def a_late_ack_counts_for_the_next_probe(patch):
    """Apply an ack for a finished probe to whichever probe is pending."""

    def on_ack(original, self, ack, source, on_timed_ack):
        if ack.sequence not in self._numbers and self._numbers:
            ack = Ack(next(iter(self._numbers)))
        return original(self, ack, source, on_timed_ack)

    patch.wrap(ProbeTable, "on_ack", on_ack)


@mutant(
    "slip: the name in a ping is not looked at; another name at the address keeps a dead one alive",
)
def answers_pings_for_others(patch):
    """Ack every ping, even if it names the member that previously had this address."""

    def ping(original, self, message, source):
        message.target = self._context.name
        original(self, message, source)

    patch.wrap(PingResponder, "ping", ping)
