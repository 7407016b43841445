"""Each promise of topics and presence, and its opposite, under rounds and random faults."""

import pytest

from tests.runtime.rounds.history import History
from trio_gossip.services._hints.service import Hints
from trio_gossip.services._topics import publisher
from trio_gossip.services._topics.subscriber import FeedChannel

pytestmark = pytest.mark.long


@pytest.mark.history(12)
def test_every_promise_and_its_opposite_holds(gossip_seed):
    assert History(gossip_seed).play().failed == {}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seed", "patch", "promise"),
    [
        (0, (Hints, "send", lambda *_: None), "delivered at once while all is calm"),
        (0, (Hints, "send", lambda *_: None), "roommates and watchers see it at once"),
        (3, (publisher, "POLL_BYTES", 10**15), "no gap without a fault"),
        (1, (FeedChannel, "_release", lambda it: it._subscriber.release(it._feed)), "order"),
    ],
)
def test_the_histories_notice_a_planted_fault(monkeypatch, seed, patch, promise):
    monkeypatch.setattr(*patch)
    assert any(each.startswith(promise) for each in History(seed).play().failed)
