"""Bugs in the messages of the application: delivered once, to all, and whole."""

import math

from tests.mutants.catalogue import mutant
from trio_gossip.codec._native import codec
from trio_gossip.codec.messages import Broadcast
from trio_gossip.engine._messaging.gaps import GapRecovery
from trio_gossip.engine._messaging.messages import Messaging
from trio_gossip.engine._messaging.ordering import InOrder
from trio_gossip.engine._messaging.sequence import DuplicateFilter
from trio_gossip.engine._turn.outbox import Outbox
from trio_gossip.services._fetching import Fetcher


@mutant("scalecube, GossipDelayTest: gossip that was delayed beyond the sweep was delivered twice")
def the_memory_of_broadcasts_is_swept(patch):
    """What was delivered is forgotten now and then, and late copies are delivered again."""

    heard = []

    def is_new(original, self, origin, epoch, counter):
        heard.append(counter)
        if len(heard) % 40 == 0:
            self._windows.clear()
        return original(self, origin, epoch, counter)

    patch.wrap(DuplicateFilter, "is_new", is_new)


@mutant("slip: the receiver delivers and forgets")
def broadcasts_are_not_passed_on(patch):
    """Only the origin sends its broadcast, to as many as the retransmit limit allows."""

    def queue(original, self, message, key):
        if message.origin == self._context.name:
            original(self, message, key)

    patch.wrap(Messaging, "_queue", queue)


@mutant("slip: the setting is looked at where messages are given up, not where they come")
def what_overtakes_is_not_held_back(patch):
    """A member that wants broadcasts in order gets them as they come."""

    def deliver(original, self, message, payload):
        self._notify(message.origin, payload)

    patch.wrap(InOrder, "deliver", deliver)


@mutant("memberlist leaves it to chance whether a broadcast reaches everybody")
def what_was_missed_is_not_asked_for(patch):
    """A member that knows by their numbers that it lacks a broadcast lets it be."""
    patch.returns(GapRecovery, "_ask")


@mutant("al8n/memberlist 90: messages of the application arrived truncated")
def long_broadcasts_are_cut(patch):
    """Of a payload of more than 64 bytes the first 64 arrive."""
    encode = codec._ENCODERS[Broadcast]
    patch.item(
        codec._ENCODERS,
        Broadcast,
        lambda m: encode(Broadcast(m.origin, m.epoch, m.counter, m.payload[:64])),
    )


@mutant(
    "memberlist queues a broadcast of any size; one that fits no packet stays for ever",
    point=13,
)
def what_fits_no_packet_is_queued(patch):
    """A message beyond the packet limit is taken, and waits in the queue for ever."""
    patch.returns(Outbox, "fits", True)


# -- long broadcasts, announced by gossip and fetched by stream -------------------------


@mutant("slip: who does not answer is waited for, and others that have it are not asked")
def one_teller_is_asked(patch):
    """A long broadcast is lost when the first member that was asked for it does not answer."""

    def ask(original, self, fetch, holders):
        original(self, fetch, holders)
        fetch.request_at = math.inf

    patch.wrap(Fetcher, "_request", ask)
