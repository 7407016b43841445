"""Bugs in finding again who was lost, and in what is done about the buried that live."""

from tests.mutants.catalogue import mutant
from trio_gossip.engine._anti_entropy.push_pull import PushPull
from trio_gossip.engine._anti_entropy.rejoin import Rejoin
from trio_gossip.engine._claims.revival import RevivalCheck
from trio_gossip.engine._streams.exchanges import Streams


@mutant("slip: the timer of the next exchange is set by the start alone")
def periodic_exchanges_stop(patch):
    """A member exchanges its table once in its life, when it has not joined others."""
    patch.returns(PushPull, "schedule")


@mutant("al8n/memberlist 166: half-open streams stayed for ever")
def a_hung_exchange_stays(patch):
    """An exchange that makes no progress is never given up."""

    def register(original, self, exchange):
        original(self, exchange)
        for kind in ("exchange", "exchange_life"):
            self._context.timers.cancel((kind, exchange.id))

    patch.wrap(Streams, "_register", register)
    patch.returns(Streams, "_progress")


@mutant(
    "memberlist 222, serf 605, antrea 4491, weaviate 10698: after a long partition two clusters"
    " remain for ever",
    point=5,
)
def lost_members_are_never_tried(patch):
    """Nobody tries to reach seeds or failed members again."""
    patch.returns(Rejoin, "lost")


@mutant(
    "weaviate 8246: only the configured addresses are tried, and they were all on one side",
    point=5,
)
def only_seeds_are_tried(patch):
    """Failed members that are no seeds are never looked for."""

    def is_lost(original, self, address, name):
        return address in self._seeds and original(self, address, name)

    patch.wrap(Rejoin, "_is_lost", is_lost)


@mutant("slip: what a peer's table says of a buried member is old news and dropped", point=5)
def the_buried_are_not_asked(patch):
    """After a partition nobody asks the members of the other side whether they are there."""
    patch.returns(RevivalCheck, "_start")


@mutant("atomix 962 and the notes of quickwit/chitchat: a push/pull brought removed members back")
def hearsay_of_the_reaped_is_believed(patch):
    """A member that was away for long brings back members that all others have reaped."""
    patch.returns(RevivalCheck, "must_verify", False)


@mutant("weaviate 8246: after a restart of all members nobody knew where to look")
def seeds_are_forgotten(patch):
    """The addresses that the application gave are dialled once and not remembered."""

    def join(original, self, seed, done):
        exchange = original(self, seed, done)
        self._seeds.clear()
        return exchange

    patch.wrap(Rejoin, "join", join)
    patch.returns(Rejoin, "remember")
