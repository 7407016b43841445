"""Mutants of the memberlist detector: its probes and its suspicion timeout."""

from tests.mutants.catalogue import mutant
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Dead
from trio_gossip.engine._claims.rules import Claims
from trio_gossip.engine._context import Context
from trio_gossip.engine._detector import lifeguard
from trio_gossip.engine._turn.outbox import Outbox

# -- probes -----------------------------------------------------------------------------


@mutant("slip: the ping of a suspect goes without the accusation (Lifeguard's buddy system)")
def ping_omits_the_accusation(patch):
    """Omit the accusation from pings to a suspect, which then learns of it only by gossip."""

    def packet(original, self, address, peer_name, *messages, piggyback=True):
        original(self, address, peer_name, *messages[:1], piggyback=piggyback)

    patch.wrap(Outbox, "packet", packet)


# -- suspicions -------------------------------------------------------------------------


@mutant("slip: the factor log10(N) is forgotten, which small tests cannot notice")
def suspicion_ignores_the_size_of_the_cluster(patch):
    """Use the suspicion timeout of a small cluster in a cluster of any size."""

    def minimum(original, mult, n, interval):
        return original(mult, 1, interval)

    patch.wrap(lifeguard, "suspicion_minimum", minimum)


@mutant(
    "Rapid (USENIX ATC 2018) and ringpop 11: one bad link makes a member flap when a single"
    " observer may condemn it",
)
def one_observer_is_enough(patch):
    """Wait for no confirmations, so that every suspicion has the minimum timeout."""
    patch.returns(lifeguard, "confirmations_wanted", 0)


@mutant(
    "scalecube 132 and PR 209: peers waited out the whole suspicion although the address already"
    " answered with a new identity",
)
def suspect_cannot_refute(patch):
    """Ignore a suspect's alive claims until the suspicion has ended."""

    def alive(original, self, claim, origin):
        entry = self._context.table.get(claim.name)
        if entry is None or entry.member.state is not MemberState.SUSPECT:
            original(self, claim, origin)

    patch.wrap(Claims, "alive", alive)


@mutant("slip: the verdict is not queued as news")
def verdicts_stay_private(patch):
    """Do not gossip dead claims, whether they report a failure or a leave."""

    def enqueue_broadcast(original, self, claim):
        if type(claim) is not Dead:
            original(self, claim)

    patch.wrap(Context, "enqueue_broadcast", enqueue_broadcast)
