"""Tests of the invariant checkers as a set, including that a correct cluster passes them all."""

from __future__ import annotations

import re
from functools import partial

import pytest

from tests.testing.checkers.stories import (
    Story,
    ask_as_a_stranger,
    ask_misled,
)
from tests.testing.simulation.forming import OF_EVIDENCE, OF_SEALED
from trio_gossip.testing.checkers.catalogue import ALL

ELSEWHERE = {"broadcasts-in-order"}
"""Checkers that need a separate scenario, because no member here enables ordered broadcasts."""


@pytest.mark.long
def test_a_ping_req_with_the_wrong_target_address_causes_no_violation():
    story = Story(*ALL)
    story.form()
    ask_misled(story.simulation, "a", "b", "c")
    story.settle()
    assert not story.findings.violations
    assert story.simulation.processes["b"].engine.statistics().counters["relay_elsewhere"] == 1


@pytest.mark.long
def test_a_correct_cluster_passes_and_exercises_every_applicable_checker():
    idle = []
    for detector, seed in (("memberlist", 4), ("evidence", 3)):
        story = Story(*ALL, detector=detector, seed=seed)
        findings = story.play()
        ask_as_a_stranger(story.simulation, "a")
        assert [str(violation) for violation in findings.violations] == []
        assert not findings.counts
        idle.append(set(findings.idle()) - OF_SEALED - ELSEWHERE)
    assert idle[0] == OF_EVIDENCE, (
        "only the evidence checkers may be idle with memberlist's detector"
    )
    assert not idle[1]


@pytest.mark.long
@pytest.mark.parametrize("detector", ["memberlist", "evidence"])
@pytest.mark.history(4)
def test_small_clusters_cause_no_violation(gossip_seed: int, detector: str):
    story = Story(
        *ALL, seed=gossip_seed, names="abcdefgh"[: 1 + gossip_seed % 4], detector=detector
    )
    story.form()
    story.simulation.run(20.0)
    story.settle(60.0)
    assert story.findings.violations == []


@pytest.mark.long
def test_checkers_do_not_affect_a_run():
    digests = set()
    for checkers in ((), ALL):
        story = Story(*checkers)
        story.form()
        story.work()
        digests.add(story.simulation.digest())
    assert len(digests) == 1


@pytest.mark.long
def test_a_checker_with_nothing_to_check_is_reported_as_idle():
    story = Story(*ALL)
    story.form()
    assert "healing" in story.findings.idle()
    assert "packet-limit" not in story.findings.idle()


def test_every_checker_has_a_unique_name_and_a_docstring():
    names = [checker.name for checker in ALL]
    assert len(set(names)) == len(names) >= 24
    for checker in ALL:
        assert re.fullmatch(r"[a-z]+(-[a-z]+)*", checker.name), checker
        assert checker.__doc__ is not None
        assert len(checker.__doc__) > 100, (
            f"{checker.name} must document its rule, source and tolerance"
        )


@pytest.mark.long
def test_a_violation_shows_its_time_checker_and_message():
    story = Story(*ALL)
    story.form()
    checker = story.attached.members[0]
    checker.wrong("this cannot be")
    (violation,) = story.findings.violations
    assert re.fullmatch(rf"t=\d+\.\d{{3}} {checker.name}: this cannot be", str(violation))


@pytest.mark.long
def test_ticks_come_once_a_second_of_virtual_time():
    ticks = []
    story = Story()
    story.form()
    story.attached._ticked.append(partial(ticks.append, None))
    story.simulation.run(30.0)
    assert 25 <= len(ticks) <= 31
