"""Mutants of application messages, which must reach all members intact and only once."""

import math

from tests.mutants.catalogue import mutant
from trio_gossip.codec._native.message_coders import MESSAGE_ENCODERS
from trio_gossip.codec.messages import Broadcast
from trio_gossip.engine._fetching import Fetcher
from trio_gossip.engine._messaging.gaps import GapRecovery
from trio_gossip.engine._messaging.messages import Messaging
from trio_gossip.engine._messaging.ordering import InOrder
from trio_gossip.engine._messaging.sequence import DuplicateFilter
from trio_gossip.engine._turn.outbox import Outbox


@mutant("scalecube, GossipDelayTest: gossip that was delayed beyond the sweep was delivered twice")
def deduplication_windows_are_cleared(patch):
    """Clear the deduplication windows periodically, so that late copies are delivered again."""

    heard = []

    def is_new(original, self, origin, epoch, counter):
        heard.append(counter)
        if len(heard) % 40 == 0:
            self._windows.clear()
        return original(self, origin, epoch, counter)

    patch.wrap(DuplicateFilter, "is_new", is_new)


@mutant("slip: the receiver delivers and forgets")
def broadcasts_are_not_relayed(patch):
    """Do not relay broadcasts: only the origin sends them, up to the retransmit limit."""

    def queue(original, self, message, key):
        if message.origin == self._context.name:
            original(self, message, key)

    patch.wrap(Messaging, "_queue", queue)


@mutant("slip: the setting is looked at where messages are given up, not where they come")
def broadcast_order_is_ignored(patch):
    """Deliver broadcasts in order of arrival, even if in-order delivery was requested."""

    def deliver(original, self, message, payload):
        self._notify(message.origin, payload)

    patch.wrap(InOrder, "deliver", deliver)


@mutant("memberlist leaves it to chance whether a broadcast reaches everybody")
def sequence_gaps_are_not_recovered(patch):
    """Do not request a missing broadcast when the sequence numbers show a gap."""
    patch.returns(GapRecovery, "_ask")


@mutant("al8n/memberlist 90: messages of the application arrived truncated")
def long_broadcasts_are_truncated(patch):
    """Truncate broadcast payloads to 64 bytes."""
    encode = MESSAGE_ENCODERS[Broadcast]
    patch.item(
        MESSAGE_ENCODERS,
        Broadcast,
        lambda m: encode(Broadcast(m.origin, m.epoch, m.counter, m.payload[:64])),
    )


@mutant(
    "memberlist queues a broadcast of any size; one that fits no packet stays for ever",
    point=13,
)
def oversized_message_is_queued(patch):
    """Accept a message that exceeds the packet limit, so that it stays queued forever."""
    patch.returns(Outbox, "fits", True)
    patch.returns(Messaging, "_fits", True)


# -- lazy push: large broadcasts, announced by gossip and fetched by stream ------------------------


@mutant("slip: who does not answer is waited for, and others that have it are not asked")
def fetch_is_never_retried(patch):
    """Never retry a fetch, so that a large broadcast is lost if the first peer is silent."""

    def ask(original, self, fetch, holders):
        original(self, fetch, holders)
        fetch.request_at = math.inf

    patch.wrap(Fetcher, "_request", ask)
