"""Tests that incrementally maintained counts of membership views match a full recount."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from trio_gossip.testing.page.spread import BeliefState, Spread

NAMES = ("a", "b", "c", "d")
STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("up"), st.sampled_from(NAMES)),
        st.tuples(st.just("down"), st.sampled_from(NAMES)),
        st.tuples(
            st.just("believe"),
            st.sampled_from(NAMES),
            st.sampled_from(NAMES),
            st.sampled_from(BeliefState),
        ),
    ),
    max_size=60,
)


class Model:
    """A reference model that uses plain dictionaries and recounts on every query."""

    def __init__(self) -> None:
        self.runs: dict[str, bool] = {}
        self.views: dict[tuple[str, str], BeliefState] = {}

    def apply(self, step: tuple) -> None:
        match step:
            case ("up", name):
                if not self.runs.get(name):
                    self.views = {
                        pair: state for pair, state in self.views.items() if pair[0] != name
                    }
                self.runs[name] = True
            case ("down", name) if name in self.runs:
                self.runs[name] = False
            case ("believe", observer, subject, state):
                known = observer != subject and self.runs.get(observer) and subject in self.runs
                if known:
                    self.views[observer, subject] = state

    def pairs(self) -> list[tuple[str, str]]:
        return [
            (observer, subject)
            for observer in self.runs
            for subject in self.runs
            if observer != subject and self.runs[observer]
        ]

    def right(self) -> int:
        count = 0
        for observer, subject in self.pairs():
            state = self.views.get((observer, subject), BeliefState.UNKNOWN)
            thinks_it_runs = state in (BeliefState.ALIVE, BeliefState.SUSPECT)
            doubts = state is BeliefState.SUSPECT
            count += not doubts and thinks_it_runs == self.runs[subject]
        return count

    def gone(self, subject: str) -> list[int]:
        """Count the other members: those that suspect ``subject``, consider it gone, and all."""
        states = [
            self.views.get(pair, BeliefState.UNKNOWN) for pair in self.pairs() if pair[1] == subject
        ]
        gone = [BeliefState.FAILED, BeliefState.LEFT] + (
            [] if self.runs[subject] else [BeliefState.UNKNOWN]
        )
        knowing = sum(state in gone for state in states)
        return [states.count(BeliefState.SUSPECT), knowing, len(states)]


@pytest.mark.long
@given(STEPS)
def test_incremental_counts_match_a_full_recount(steps):
    spread, model = Spread(), Model()
    for time, step in enumerate(steps):
        getattr(spread, step[0])(float(time), *step[1:])
        model.apply(step)
        assert spread.right == model.right(), step
        assert spread.possible == len(model.pairs())
        assert spread.is_settled == (spread.right == len(model.pairs()))
        for rumour in spread.rumours:
            closed = (rumour.known_at, rumour.refuted_at, rumour.restarted_at)
            if closed == (None, None, None):
                _, *counts = rumour.curve[-1]
                assert counts == model.gone(rumour.subject), (step, rumour)


@pytest.mark.long
@given(STEPS)
def test_a_rumour_is_known_or_refuted_only_when_all_members_agree(steps):
    spread = Spread()
    for time, step in enumerate(steps):
        getattr(spread, step[0])(float(time), *step[1:])
    for rumour in spread.rumours:
        _, suspecting, knowing, others = rumour.curve[-1]
        assert rumour.known_at is None or rumour.refuted_at is None
        if rumour.known_at is not None:
            assert knowing == others > 0
        if rumour.refuted_at is not None:
            assert suspecting == knowing == 0
        times = [time for time, *_ in rumour.curve]
        assert times == sorted(times)
        assert rumour.began <= times[0]


def test_share_is_the_fraction_of_correct_views_and_one_without_pairs():
    spread = Spread()
    assert spread.share == 1.0
    assert spread.is_settled
    spread.up(0.0, "a")
    assert spread.share == 1.0
    spread.up(0.0, "b")
    assert spread.share == 0.0
    spread.believe(1.0, "a", "b", BeliefState.ALIVE)
    assert spread.share == 0.5
    assert spread.view("a", "b") is BeliefState.ALIVE
    assert spread.view("b", "a") is BeliefState.UNKNOWN


def test_views_of_stopped_members_self_views_and_unknown_subjects_are_ignored():
    spread = Spread()
    for name in "ab":
        spread.up(0.0, name)
    spread.down(1.0, "a")
    spread.believe(2.0, "a", "b", BeliefState.FAILED)
    spread.believe(2.0, "b", "b", BeliefState.FAILED)
    spread.believe(2.0, "b", "stranger", BeliefState.FAILED)
    assert spread.declarations == 0
    assert spread.view("a", "b") is BeliefState.UNKNOWN


def test_a_failure_still_counts_as_known_after_the_member_is_reaped():
    spread = Spread()
    for name in "abc":
        spread.up(0.0, name)
    for observer in "ab":
        spread.believe(0.0, observer, "c", BeliefState.ALIVE)
    spread.down(1.0, "c")
    spread.believe(2.0, "a", "c", BeliefState.FAILED)
    spread.believe(3.0, "a", "c", BeliefState.UNKNOWN)
    (rumour,) = spread.rumours
    assert rumour.known_at is None
    spread.believe(4.0, "b", "c", BeliefState.FAILED)
    assert rumour.known_at == 4.0
    spread.believe(5.0, "b", "c", BeliefState.UNKNOWN)
    assert spread.rumours == [rumour]


def test_a_restart_closes_the_rumour_of_the_crash():
    spread = Spread()
    for name in "abc":
        spread.up(0.0, name)
    for observer in "ab":
        spread.believe(0.0, observer, "c", BeliefState.ALIVE)
    spread.down(1.0, "c")
    spread.up(2.5, "c")
    (rumour,) = spread.rumours
    assert (rumour.ended_at, rumour.restarted_at, rumour.known_at) == (1.0, 2.5, None)
    spread.believe(3.0, "a", "c", BeliefState.SUSPECT)
    assert len(spread.rumours) == 2, "a suspicion after the restart must start a new rumour"
    assert spread.rumours[1].is_false
