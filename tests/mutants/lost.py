"""Mutants of reconnecting to lost members, and of reviving reaped members that still run."""

from tests.mutants.catalogue import mutant
from trio_gossip.engine._anti_entropy.push_pull import PushPull
from trio_gossip.engine._anti_entropy.rejoin import Rejoin
from trio_gossip.engine._claims.revival import RevivalCheck
from trio_gossip.engine._streams.exchanges import Streams


@mutant("slip: the timer of the next exchange is set by the start alone")
def periodic_exchanges_stop(patch):
    """Never schedule the periodic push/pull."""
    patch.returns(PushPull, "schedule")


@mutant("al8n/memberlist 166: half-open streams stayed for ever")
def hung_exchange_never_times_out(patch):
    """Never time out a stream that makes no progress."""

    def register(original, self, exchange):
        original(self, exchange)
        for kind in ("exchange", "exchange_life"):
            self._context.timers.cancel((kind, exchange.id))

    patch.wrap(Streams, "_register", register)
    patch.returns(Streams, "note_progress")


@mutant(
    "memberlist 222, serf 605, antrea 4491, weaviate 10698: after a long partition two clusters"
    " remain for ever",
    point=5,
)
def lost_members_are_never_tried(patch):
    """Never try to reconnect to seeds or failed members."""
    patch.returns(Rejoin, "lost")


@mutant(
    "weaviate 8246: only the configured addresses are tried, and they were all on one side",
    point=5,
)
def only_seeds_are_tried(patch):
    """Never try to reconnect to failed members that are not seeds."""

    def is_lost(original, self, address, name):
        return address in self._seeds and original(self, address, name)

    patch.wrap(Rejoin, "_is_lost", is_lost)


@mutant("slip: what a peer's table says of a buried member is old news and dropped", point=5)
def failed_members_are_not_probed_after_a_heal(patch):
    """Do not probe the members on the other side of a partition after it heals."""
    patch.returns(RevivalCheck, "_start")


@mutant("atomix 962 and the notes of quickwit/chitchat: a push/pull brought removed members back")
def second_hand_claim_revives_a_reaped_member(patch):
    """Believe second-hand claims, so that a long-absent member brings back reaped members."""
    patch.returns(RevivalCheck, "must_verify", False)


@mutant("weaviate 8246: after a restart of all members nobody knew where to look")
def seeds_are_forgotten(patch):
    """Dial the application's seed addresses once, and do not remember them."""

    def join(original, self, seed, done):
        exchange = original(self, seed, done)
        self._seeds.clear()
        return exchange

    patch.wrap(Rejoin, "join", join)
    patch.returns(Rejoin, "remember")
