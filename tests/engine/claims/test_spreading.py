"""Which claims a member sends to others: as a correction, in a comparison, or by gossip."""

import pytest

from tests.engine.bench import Bench, alive
from tests.engine.detecting import OTHERS, suspect_privately, watching
from tests.engine.reaping import QUIET
from trio_gossip._model.members import INCARNATION_JUMP_MAX
from trio_gossip.codec._native.summary import BUCKETS
from trio_gossip.codec.messages import Alive, BucketSums, BucketWants, Dead, Suspect
from trio_gossip.engine._anti_entropy.buckets import ID_BYTES
from trio_gossip.engine._anti_entropy.join_batch import ANNOUNCED_IN_A_ROW
from trio_gossip.engine._context import ANSWERS_MAX
from trio_gossip.engine.membership._digest import id_of, mark_of


def test_a_member_that_restarts_at_the_incarnation_of_its_leave_is_told_to_refute_it():
    bench = watching("a")
    goodbye = Dead(1, "a", "a")
    bench.receive("a", goodbye)
    bench.clear()
    bench.receive("a", alive("a", 1))
    assert goodbye in bench.messages(Dead, to="a")


def test_a_member_that_restarts_at_the_same_incarnation_is_told_of_its_earlier_process():
    bench = Bench(**QUIET)
    earlier = alive("a", life=7)
    bench.receive("a", earlier)
    bench.clear()
    bench.receive("a", alive("a", life=8))
    assert earlier in bench.messages(Alive, to="a")


def test_a_packet_of_contradicting_claims_causes_a_bounded_number_of_packets():
    bench = watching("a", "b")
    bench.receive("b", *(alive("a", meta=b"%d" % number) for number in range(2 * ANSWERS_MAX)))
    assert len(bench.sent) == ANSWERS_MAX


def test_a_leaving_member_opens_no_stream_to_check_an_incarnation_jump():
    bench = watching("a")
    bench.do("leave", token=1)
    bench.receive("a", alive("a", 3 * INCARNATION_JUMP_MAX))
    assert bench.count("incarnation_far") == 1
    assert not bench.opened()


def test_a_comparison_does_not_reveal_a_private_suspicion():
    bench = watching("x", *OTHERS, summaries=True)
    suspect_privately(bench, "x")
    bench.receive("a", BucketSums(1, "a", bytes(4 * BUCKETS)))
    bench.clear()
    wanted = id_of(mark_of("x")).to_bytes(ID_BYTES, "big")
    bench.receive("a", BucketWants(1, "a", wanted, b""))
    assert bench.messages(Alive, to="a") == [alive("x")]
    assert not bench.messages(Suspect)


def test_news_of_a_known_member_is_gossiped_during_a_burst_of_joins():
    bench = Bench(**QUIET)
    bench.know("a", *(f"n{number}" for number in range(ANNOUNCED_IN_A_ROW)), "late")
    update = alive("a", 2, meta=b"new")
    bench.receive("a", update)
    bench.wait(0.3)
    assert update in bench.messages(Alive)
    assert alive("late") not in bench.messages(Alive)


@pytest.mark.parametrize(
    ("suspected_for", "is_eager"), [(0.0, False), (0.3, True)], ids=["crash", "timeout"]
)
def test_a_failure_is_passed_on_at_once_unless_its_accuser_tells_everyone(suspected_for, is_eager):
    bench = watching("x", *OTHERS)
    bench.receive("a", Suspect(1, "x", "a"))
    bench.wait(suspected_for)
    bench.receive("a", Dead(1, "x", "a"))
    bench.wait(0.01)
    assert bool(bench.messages(Dead)) is is_eager


def test_a_failure_that_arrives_with_an_alive_claim_is_passed_on_at_once():
    bench = watching("x", *OTHERS)
    bench.receive("a", alive("y"), Dead(1, "y", "a"))
    bench.wait(0.01)
    assert bench.messages(Dead)
