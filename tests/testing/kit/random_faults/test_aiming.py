"""Which line of the story a fault takes."""

from collections import Counter

import pytest

from trio_gossip.testing.kit.random_faults.aiming import (
    ROUTINE_SECONDS,
    Aim,
    Routine,
    Shape,
    shape_of,
)

BURST = [Shape("handler", word) for word in ("begins", "writes", "publishes", "answers")]
FAULTS = 200


def due_aim(seed):
    aim = Aim(seed)
    aim.is_due = True
    return aim


def shape(sentence, kind="call"):
    return shape_of(kind, sentence, {"web-a", "web-b"})


def test_numbers_and_members_do_not_change_a_shape_but_other_words_do():
    assert shape("calls 'pay/17' on web-a") == shape("calls 'pay/f3a9' on web-b")
    assert shape("calls 'pay' on web-a") != shape("calls 'refund' on web-a")


def test_all_reasons_for_not_being_ready_are_one_shape():
    assert shape("is not ready: joining", "ready") == shape("is ready", "ready")


def test_each_line_of_a_burst_is_taken_as_often_as_the_first():
    taken = Counter(
        line for seed in range(FAULTS) for line in BURST if due_aim(seed).takes(line, BURST)
    )
    assert taken.total() == FAULTS
    assert min(taken[line] for line in BURST) > FAULTS / len(BURST) * 0.7


def test_a_fault_that_is_not_due_takes_only_rare_lines():
    rare = Shape("job", "starts")
    aims = [Aim(seed) for seed in range(FAULTS)]
    assert not any(aim.takes(line, BURST) for aim in aims for line in BURST)
    assert 0.1 < sum(aim.takes(rare, BURST) for aim in aims) / FAULTS < 0.3


@pytest.mark.parametrize("is_routine", [False, True])
def test_a_note_is_taken_more_often_than_a_line_of_the_library(is_routine):
    lines = [Shape("note", "insert"), Shape("write", "sets")]
    routine = lines if is_routine else []
    notes, others = (
        sum(due_aim(seed).takes(line, routine) for seed in range(FAULTS)) for line in lines
    )
    assert notes > 1.5 * others


def test_a_shape_stays_routine_for_as_long_as_it_recurs():
    routine = Routine()
    for line in BURST[:2]:
        routine.add(line, 100)
    routine.add(BURST[0], 101)
    routine.advance(100.5 + ROUTINE_SECONDS)
    assert list(routine.shapes) == BURST[:1]


def test_a_fault_neither_adds_to_the_routine_nor_lets_it_expire():
    routine = Routine()
    routine.add(BURST[0], 100)
    routine.suspend(101)
    routine.suspend(120)  # a second fault on top
    routine.add(BURST[1], 130)
    routine.advance(140)
    routine.resume(140)
    routine.advance(141)
    assert list(routine.shapes) == BURST[:1]
    routine.advance(140 + ROUTINE_SECONDS)
    assert not routine.shapes
