"""Unit tests of formulas, suspicion, awareness, timers, the clock and deduplication."""

import math
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.engine.bench import Bench
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.events import MemberFailed
from trio_gossip._model.members import MemberState
from trio_gossip._util.token_bucket import TokenBucket
from trio_gossip.codec.messages import Suspect
from trio_gossip.engine._detector.lifeguard import Suspicion
from trio_gossip.engine._messaging.sequence import ORIGINS_MAX, WINDOW, DuplicateFilter
from trio_gossip.engine._queue.pace import push_pull_scale, retransmit_limit, suspicion_minimum
from trio_gossip.engine._turn.clock import StallClock
from trio_gossip.engine._turn.health import Awareness
from trio_gossip.engine._turn.timers import Timers


@pytest.mark.parametrize(
    ("n", "limit"),
    [(0, 0), (1, 4), (9, 4), (10, 8), (99, 8), (100, 12), (999, 12), (1000, 16), (9999, 16)],
)
def test_the_retransmit_limit_matches_memberlist(n, limit):
    assert retransmit_limit(4, n) == limit


@pytest.mark.parametrize(
    ("n", "lan", "wan"),
    [
        (0, 4.0, 30.0),
        (1, 4.0, 30.0),
        (10, 4.0, 30.0),
        (50, 6.792, 50.94),
        (100, 8.0, 60.0),
        (1000, 12.0, 90.0),
        (10000, 16.0, 120.0),
    ],
)
def test_the_minimum_suspicion_timeout_matches_memberlist(n, lan, wan):
    assert suspicion_minimum(4, n, 1.0) == pytest.approx(lan)
    assert suspicion_minimum(6, n, 5.0) == pytest.approx(wan)


@pytest.mark.parametrize(
    ("n", "scale"),
    [(1, 1), (32, 1), (33, 2), (64, 2), (65, 3), (128, 3), (129, 4), (1000, 6), (5000, 9)],
)
def test_the_push_pull_scale_matches_memberlist(n, scale):
    assert push_pull_scale(n) == scale


def suspicion(wanted=3, minimum=2.0, maximum=30.0):
    return Suspicion(1, 100.0, minimum, maximum, wanted, ["first"])


@pytest.mark.parametrize(
    ("minimum", "maximum", "timeouts"),
    [
        (2.0, 30.0, [30.0, 16.0, 7.81, 2.0]),
        (0.5, 2.0, [2.0, 1.25, 0.81, 0.5]),
    ],
)
def test_the_deadline_shrinks_with_the_logarithm_of_the_accusers(minimum, maximum, timeouts):
    """The expected values are from memberlist's own table (k=3)."""
    subject = suspicion(3, minimum, maximum)
    found = [subject.timeout]
    for accuser in "abc":
        assert subject.confirm(accuser)
        found.append(subject.timeout)
    assert found == pytest.approx(timeouts, abs=0.006)
    assert subject.deadline == 100.0 + subject.timeout


def test_a_confirmation_from_the_same_accuser_counts_once():
    subject = suspicion()
    assert not subject.confirm("first")
    assert subject.confirm("a")
    assert not subject.confirm("a")
    assert subject.confirmations == 1


def test_confirmations_beyond_the_expected_number_are_ignored():
    subject = suspicion(wanted=1)
    assert subject.confirm("a")
    assert not subject.confirm("b")
    assert subject.accusers == ["first", "a"]


def test_the_health_score_stays_within_its_bounds_and_scales():
    awareness = Awareness(8)
    awareness.apply(-1)
    assert (awareness.score, awareness.scale(1.0)) == (0, 1.0)
    awareness.apply(3)
    assert awareness.scale(0.5) == 2.0
    awareness.apply(100)
    assert awareness.score == 7


def drain(timers, now):
    found = []
    while (key := timers.pop_due(now, timers.mark)) is not None:
        found.append(key)
    return found


def test_a_timer_set_for_now_waits_for_the_next_turn():
    timers = Timers()
    timers.set(("a", 0), 1.0)
    mark = timers.mark
    timers.set(("b", 0), 0.5)
    assert timers.pop_due(1.0, mark) is None, "b is due first, but was set after the mark"
    assert drain(timers, 1.0) == [("b", 0), ("a", 0)]


def test_no_timer_is_lost_when_the_heap_is_rebuilt():
    timers = Timers()
    timers.set(("first", 0), 0.0)  # it stays on top, so only a rebuild removes stale entries
    timers.set(("last", 0), 2000.0)
    for deadline in range(1, 1000):
        timers.set(("moved", 0), float(deadline))
    assert drain(timers, 2000.0) == [("first", 0), ("moved", 0), ("last", 0)]


def test_cancelled_timers_do_not_pile_up():
    timers = Timers()
    for number in range(10_000):
        timers.set(("a", 0), float(number))
    assert len(timers._heap) < 100
    assert drain(timers, 1e9) == [("a", 0)]


@pytest.mark.long
@given(st.lists(st.tuples(st.integers(0, 5), st.one_of(st.none(), st.floats(0, 9)))))
def test_timers_agree_with_a_simple_model(steps):
    timers, model = Timers(), {}
    for order, (key, at) in enumerate(steps):
        if at is None:
            timers.cancel(("k", key))
            model.pop(key, None)
        else:
            timers.set(("k", key), at)
            model[key] = (at, order)
        assert timers.earliest == min((at for at, _ in model.values()), default=math.inf)
    wanted = [("k", key) for key, _ in sorted(model.items(), key=lambda item: item[1])]
    assert drain(timers, 10.0) == wanted


@pytest.mark.parametrize("now", [9.999, math.inf, math.nan])
def test_a_backwards_or_non_finite_time_raises(now):
    clock = StallClock(0.1)
    clock.advance(10.0, math.inf)
    with pytest.raises(LocalProtocolError, match="backwards"):
        clock.advance(now, math.inf)


def test_a_broadcast_older_than_the_window_is_not_new():
    """A delayed message must not be delivered twice after it has left the window."""
    seen = DuplicateFilter()
    assert seen.is_new("a", 1, WINDOW + 10)
    assert not seen.is_new("a", 1, 10)
    assert seen.is_new("a", 1, 11)
    assert seen.is_new("a", 1, 5 * WINDOW)
    assert seen.is_new("a", 1, 5 * WINDOW - 1)


def test_a_new_epoch_resets_the_duplicate_filter_and_rejects_the_old_epoch():
    seen = DuplicateFilter()
    assert seen.is_new("a", 1, 100)
    assert seen.is_new("a", 2, 1)
    assert not seen.is_new("a", 1, 101)
    assert not seen.is_new("a", 2, 1)


@pytest.mark.long
@given(st.integers(0, 2**32), st.integers(1, 400))
def test_the_duplicate_filter_agrees_with_a_set_inside_the_window(seed, size):
    rng = random.Random(seed)
    seen, model = DuplicateFilter(), set()
    for _ in range(size):
        counter = rng.randint(1, WINDOW)
        assert seen.is_new("a", 1, counter) == (counter not in model)
        model.add(counter)


def test_a_bucket_admits_a_burst_and_then_its_rate():
    bucket = TokenBucket(rate=2.0, burst=3.0)
    assert [bucket.try_acquire(0.0) for _ in range(4)] == [True, True, True, False]
    assert bucket.ready_at(0.0) == 0.5
    assert not bucket.try_acquire(0.25)
    assert bucket.try_acquire(0.5)
    assert not bucket.try_acquire(0.5)
    assert sum(bucket.try_acquire(100.0) for _ in range(9)) == 3, "tokens must not exceed the burst"


def test_a_bucket_grants_several_tokens_and_caps_the_cost_at_the_burst():
    bucket = TokenBucket(rate=2.0, burst=3.0)
    assert bucket.try_acquire(0.0, 2.5)
    assert not bucket.try_acquire(0.0, 1.0)
    assert bucket.ready_at(0.0, 2.0) == 0.75
    assert bucket.ready_at(0.0, 1000.0) == 1.25, "the cost must be capped at the burst"
    assert bucket.try_acquire(1.25, 1000.0)
    assert bucket.ready_at(1.25) == 1.75


def test_a_late_turn_with_no_elapsed_time_is_not_a_stall():
    clock = StallClock(0.1)
    clock.advance(10.0, math.inf)
    assert clock.advance(10.0, 5.0) == (10.0, 0.0)
    assert clock.stalls == 0
    assert clock.lateness_max == 5.0


def test_a_stall_postpones_deadlines_and_worsens_the_health_score():
    bench = Bench()
    bench.know("a", "b")
    bench.receive("b", Suspect(1, "a", "b"))
    bench.wait(1.0)
    score = bench.engine.health_score
    bench.now += 60.0
    bench.do("handle_timeout")
    bench.answer("a", "b")
    assert bench.state("a") is MemberState.SUSPECT
    assert bench.engine.health_score >= score + 2
    statistics = bench.engine.statistics()
    assert statistics.stalls == 1
    assert statistics.stalled_seconds > 58.0
    assert statistics.lateness_max > 58.0
    assert bench.engine.time == pytest.approx(bench.now - statistics.stalled_seconds, abs=1e-6)
    bench.wait(24.5)
    assert not [e for e in bench.seen(MemberFailed) if e.member.name == "b"]


def test_rounding_after_a_stall_never_fires_a_timer_early():
    """Rounding must not fire a timer early.

    The handler would find its deadline still ahead and set the timer again. That loops forever on a
    virtual clock, which advances only when all work is done.
    """
    bench = Bench(gossip_interval=0.1)
    rng = random.Random(1)
    context = bench.engine._context
    for _ in range(300):
        bench.now = bench.engine.next_deadline + 1.0 + rng.random()
        bench.do("handle_timeout")
        due = context.timers.earliest
        bench.now = bench.engine.next_deadline
        bench.do("handle_timeout")
        assert context.now >= due


def test_the_duplicate_filter_tracks_a_bounded_number_of_origins():
    seen = DuplicateFilter()
    for number in range(ORIGINS_MAX + 10):
        assert seen.is_new(f"o{number}", 1, 1)
    assert len(seen._windows) == ORIGINS_MAX
    assert not seen.is_new(f"o{ORIGINS_MAX + 9}", 1, 1)
