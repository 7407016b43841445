"""Tests of which dial-backs the quiescence checker allows in an idle cluster."""

from __future__ import annotations

from functools import partial

import pytest

from tests.testing.checkers.proofs import BY_NAME
from tests.testing.checkers.stories import Story
from trio_gossip.engine._detector.reachability import CHECK_INTERVAL_MAX
from trio_gossip.testing.checkers.inside import context_of

pytestmark = pytest.mark.long


def idle(*, is_recheck_due):
    """Return a cluster without streams that must be quiet now."""
    story = Story(BY_NAME["quiescence"], names="abcde")
    story.preset = partial(story.preset, lifelines=0, push_pull_interval=1e6)
    story.form()
    story.simulation.run(40.0)  # The next checks come after the quiet period has started.
    if is_recheck_due:
        make_rechecks_due(story)
    story.attached.calm()
    story.simulation.run(22.0)
    assert story.findings.checked["quiescence"]
    return story


def make_rechecks_due(story):
    """Make every member believe that it had an inbound stream at its last check."""
    for process in story.simulation.processes.values():
        process.engine._components.reach._was_held = True


def dial_backs_in_next_checks(story):
    """Run until every recheck has ended, and return the number of dial-backs requested."""
    counters = [context_of(process).counters for process in story.simulation.processes.values()]
    before = sum(each.get("reach_asked", 0) for each in counters)
    story.simulation.run(3 * CHECK_INTERVAL_MAX)
    return sum(each.get("reach_asked", 0) for each in counters) - before


def test_a_recheck_that_is_due_when_the_quiet_period_starts_may_be_served():
    story = idle(is_recheck_due=True)
    assert dial_backs_in_next_checks(story) == 10
    assert not story.findings.violations


@pytest.mark.parametrize("is_recheck_due", [True, False])
def test_any_other_dial_back_counts_as_a_stream(is_recheck_due):
    story = idle(is_recheck_due=is_recheck_due)
    dial_backs_in_next_checks(story)
    assert not story.findings.violations
    make_rechecks_due(story)
    assert dial_backs_in_next_checks(story) == 10
    assert "opened 3 streams" in story.findings.violations[0].text
