"""Tests of what shrinking concludes from the outcomes of its replays."""

from __future__ import annotations

import pytest

from trio_gossip.testing.shrinking.failure import Failure, Passed, Unknown, places_of
from trio_gossip.testing.shrinking.investigation import REPLAYS_MAX, Investigation

ALL = (1, 2, 3, 4)
HANGS = Unknown("was killed", "its output")


def failure(faults, error="AssertionError at t.py:9"):
    return Failure("t", "t", 0, [error], list(faults), f"report of {list(faults)}")


def needs_three(faults):
    return failure(faults) if 3 in faults else Passed()


def investigation(replay, show=lambda _: None):
    return Investigation(failure(ALL), lambda only: replay(ALL if only is None else only), show)


def test_each_replay_is_shown_and_the_smallest_report_comes_last():
    progress = []
    conclusion = investigation(needs_three, progress.append).run()
    assert conclusion == "the test fails with 1 of its 4 random faults\nreport of [3]"
    assert progress == [
        "  replay 1, with the same faults: fails; 4 of 4 faults left",
        "  replay 2, with 0 faults: passes; 4 of 4 faults left",
        "  replay 3, with 2 faults: passes; 4 of 4 faults left",
        "  replay 4, with 2 faults: fails; 2 of 4 faults left",
        "  replay 5, with 1 fault: fails; 1 of 4 faults left",
        "  replay 6, with 1 fault: fails; 1 of 4 faults left",
    ]


@pytest.mark.parametrize(
    ("outcome", "words"),
    [
        (Passed(), "does not replay: in a new process, the test passes."),
        (failure(ALL, "KeyError"), "the test fails in another way, with KeyError."),
        (
            HANGS,
            "could not find out whether the failure replays: the replay was killed\nits output",
        ),
    ],
)
def test_a_failure_that_is_not_seen_again_is_not_shrunk(outcome, words):
    progress = []
    assert words in investigation(lambda _: outcome, progress.append).run()
    assert len(progress) == 1


def test_a_failure_that_needs_no_fault_says_so():
    assert investigation(failure).run() == (
        "the test also fails without any random fault\nreport of []"
    )


def test_a_single_fault_is_only_compared_with_none():
    progress = []
    search = Investigation(
        failure([3]), lambda only: needs_three((3,) if only is None else only), progress.append
    )
    assert search.run() == "the test fails with its only random fault\nreport of [3]"
    assert len(progress) == 2


def test_another_error_is_not_taken_for_the_failure():
    def replay(faults):
        return failure(faults) if 3 in faults else failure(faults, "KeyError")

    assert investigation(replay).run().splitlines()[1:] == [
        "without any random fault, it fails in another way, with KeyError",
        "report of [3]",
    ]


def test_a_replay_without_a_result_is_never_said_to_pass():
    progress = []
    search = investigation(
        lambda faults: failure(faults) if 3 in faults else HANGS, progress.append
    )
    assert search.run().splitlines()[1:] == [
        "could not find out whether it also fails without any random fault",
        "fewer faults may be enough: 2 of the replays had no result; the last of those was killed",
        "report of [3]",
    ]
    assert not any("passes" in line for line in progress)


@pytest.mark.parametrize(
    ("last", "words"), [(Passed(), "does not always replay"), (HANGS, "could not confirm")]
)
def test_a_smallest_failure_that_is_seen_only_once_is_doubted(last, words):
    seen = set()

    def replay(faults):
        if faults in seen:
            return last
        seen.add(faults)
        return needs_three(faults)

    assert words in investigation(replay).run()


def test_an_interrupted_search_has_the_smallest_failure_so_far():
    def replay(faults):
        if len(faults) == 1:
            raise KeyboardInterrupt
        return needs_three(faults)

    search = investigation(replay)
    with pytest.raises(KeyboardInterrupt):
        search.run()
    assert search.conclude_early() == (
        "shrinking was interrupted; so far, the test fails with 2 of its 4 random faults\n"
        "report of [3, 4]"
    )


@pytest.mark.parametrize(("needed", "is_cut_short"), [(range(0, 300, 2), True), ([170], False)])
def test_only_a_failure_that_needs_many_faults_reaches_the_limit(needed, is_cut_short):
    everything = tuple(range(300))
    replays = []

    def replay(only):
        faults = everything if only is None else only
        replays.append(faults)
        return failure(faults) if set(needed) <= set(faults) else Passed()

    search = Investigation(failure(everything), replay, lambda _: None)
    conclusion = search.run()
    assert len(replays) <= REPLAYS_MAX
    assert (f"at most {REPLAYS_MAX} replays" in conclusion) == is_cut_short
    assert conclusion.endswith(search.smallest.report)


def test_a_search_that_reaches_the_limit_confirms_its_result_in_the_last_replay():
    everything = tuple(range(300))
    replays = []

    def replay(only):
        faults = everything if only is None else only
        replays.append(faults)
        return failure(faults) if len(faults) >= 140 else Passed()

    search = Investigation(failure(everything), replay, lambda _: None)
    search.run()
    assert len(replays) == REPLAYS_MAX
    assert list(replays[-1]) == search.smallest.faults != list(everything)


def test_errors_are_the_same_if_only_their_messages_or_groups_differ():
    errors = []
    for message in ("3 lost", "1 lost"):
        try:
            raise ValueError(message)
        except ValueError as error:
            errors.append(error)
    try:
        raise ValueError("3 lost")
    except ValueError as error:
        elsewhere = error
    assert places_of(errors[0]) == places_of(ExceptionGroup("", errors)) != places_of(elsewhere)


def test_two_calls_of_pytest_fail_are_different_failures():
    with pytest.raises(pytest.fail.Exception) as first:
        pytest.fail("lost")
    with pytest.raises(pytest.fail.Exception) as second:
        pytest.fail("lost")
    assert places_of(first.value) != places_of(second.value)
