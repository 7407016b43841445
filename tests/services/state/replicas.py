"""Creating replicas of the state, and passing records between them."""

import random
from collections import Counter

from tests.services.state.model import STORES
from trio_gossip.services._state.reconcile import Comparison, answer_untrusted
from trio_gossip.services._state.records import HybridClock, Scope, StateLimits

NOW = 1_000_000
LATER = NOW + 1000
"""A time by which deletions made at ``NOW`` have been forgotten."""
COUNTS = Counter()


def made(name, scope=Scope.SHARED, gen=10, **limits):
    limits = StateLimits(**{"tombstone_ms": 1000, "deletions": 0, **limits})
    return STORES[scope](
        name,
        gen,
        rng=random.Random(1),
        clock=HybridClock(60_000),
        limits=limits,
        increment=lambda counter: COUNTS.update([counter]),
    )


def shown(keys):
    return {record.key: record.value for record in keys.items()}


def deliver_updates(source, *others, now_ms=NOW):
    updates = source.drain_updates()
    return [other.receive(record, now_ms=now_ms) for record in updates for other in others]


def compare(initiator, responder, *, is_new=False, now_ms=NOW, **how):
    """Run a full comparison; return what the initiator learned and the number of requests."""
    comparison = Comparison(initiator, is_new=is_new, **how)
    count = 0
    while comparison.request is not None:
        response, _ = answer_untrusted(responder, comparison.request, now_ms=now_ms, **how)
        comparison.handle_response(response, now_ms=now_ms)
        count += 1
        assert count < 10_000, "the comparison does not terminate"
    return [record.key for record in comparison.learned], count
