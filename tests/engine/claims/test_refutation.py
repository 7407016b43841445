"""Claims with this member's own name: which are refuted, and what follows from a refutation."""

import pytest

from tests.engine.bench import Bench, alive
from tests.engine.detecting import watching
from trio_gossip._model.members import INCARNATION_MAX, MemberState
from trio_gossip.codec.messages import Broadcast, Dead
from trio_gossip.engine.outputs import Remark


def epoch_of_next_broadcast(bench):
    bench.do("broadcast", b"news")
    bench.wait(0.5)
    return bench.messages(Broadcast)[-1].epoch


def test_an_old_alive_claim_does_not_lower_our_incarnation():
    bench = Bench(incarnation=10)
    bench.receive("a", alive("me", 3))
    assert bench.member("me").incarnation == 10


def test_an_alive_claim_of_an_earlier_process_does_not_undo_our_leave():
    bench = Bench(incarnation=10)
    bench.do("leave", token=1)
    bench.receive("a", alive("me", 20))
    assert bench.state("me") is MemberState.LEFT


def test_a_member_that_has_left_does_not_log_that_it_was_declared_failed():
    bench = Bench(incarnation=10)
    bench.do("leave", token=1)
    outputs = bench.receive("a", Dead(10, "me", "a"))
    assert not any(isinstance(output, Remark) for output in outputs)


def test_a_claim_that_cannot_be_outbid_does_not_delay_the_next_refutation():
    bench = Bench(incarnation=INCARNATION_MAX - 5)
    bench.receive("a", alive("me", INCARNATION_MAX))
    assert bench.count("refuted") == 0
    bench.receive("a", alive("me", INCARNATION_MAX - 3))
    assert bench.member("me").incarnation == INCARNATION_MAX - 2


@pytest.mark.parametrize(
    "claim",
    [alive("me", 10, life=7), Dead(20, "me", "a")],
    ids=["other life", "higher incarnation"],
)
def test_broadcasts_get_a_new_epoch_after_news_of_an_earlier_process(claim):
    """Otherwise peers drop them as duplicates of the earlier process's broadcasts."""
    bench = watching("a", incarnation=10)
    bench.receive("a", claim)
    assert epoch_of_next_broadcast(bench) == claim.incarnation + 1


@pytest.mark.parametrize(
    "claim", [alive("me", 10, meta=b"wrong"), Dead(10, "me", "a")], ids=["alive", "dead"]
)
def test_broadcasts_keep_their_epoch_after_a_false_claim_about_this_process(claim):
    """Otherwise peers drop those of the previous epoch that are still on their way."""
    bench = watching("a", incarnation=10)
    bench.receive("a", claim)
    assert bench.member("me").incarnation == 11
    assert epoch_of_next_broadcast(bench) == 10
