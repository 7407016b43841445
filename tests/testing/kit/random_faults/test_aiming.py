"""Which line of the story a fault takes."""

from collections import Counter

import pytest

from trio_gossip.testing.kit.random_faults import aiming
from trio_gossip.testing.kit.random_faults.aiming import ROUTINE_SECONDS, Aim, Routine, Shapes
from trio_gossip.testing.lines import Line, Shape

BURST = [Shape("handler", word) for word in ("begins", "writes", "publishes", "answers")]
FAULTS = 200


def due_aim(seed):
    aim = Aim(seed)
    aim.is_due = True
    return aim


def shape(shapes, kind="call", template="does", **arguments):
    return shapes.of(Line(0, kind, "web-a", template, arguments), {"web-a", "web-b"})


def words(count):
    return ["x" * (length + 1) for length in range(count)]


@pytest.mark.parametrize("argument", ["handler", "key", "text"])
def test_numbers_and_peers_do_not_change_a_shape_but_other_words_do(argument):
    shapes = Shapes()
    first = shape(shapes, **{argument: "pay/17"}, peer="web-a")
    assert first == shape(shapes, **{argument: "pay/f3a9"}, peer="web-b")
    assert first != shape(shapes, **{argument: "refund/17"}, peer="web-a")


def test_a_member_in_a_note_does_not_change_its_shape():
    shapes = Shapes()
    assert shape(shapes, text="pays web-a") == shape(shapes, text="pays web-b")


def test_all_reasons_for_not_being_ready_are_one_shape():
    shapes = Shapes()
    assert shape(shapes, "ready", text="joining") == shape(shapes, "ready", "is ready")


@pytest.mark.parametrize("argument", ["key", "path", "job", "topic", "text"])
@pytest.mark.parametrize("name", ["{}", "user/{}", "{}:cart"])
def test_the_names_of_many_users_become_one_shape(argument, name):
    shapes = Shapes()
    names = [name.format(user) for user in words(30)]
    found = [shape(shapes, **{argument: name}) for name in names * 2]
    assert len(set(found[: aiming.VARIANTS_MAX])) == aiming.VARIANTS_MAX
    assert len(set(found[aiming.VARIANTS_MAX :])) == 1


def test_many_users_hide_neither_another_key_nor_a_handler():
    shapes = Shapes()
    users = {shape(shapes, key=f"user/{user}") for user in words(30)}
    assert shape(shapes, key="leader") not in users
    assert len({shape(shapes, handler=name) for name in words(30)}) == 30


def test_words_beyond_the_limit_of_places_are_not_remembered(monkeypatch):
    monkeypatch.setattr(aiming, "PLACES_MAX", 1)
    shapes = Shapes()
    assert shape(shapes, key="user/ann") == shape(shapes, key="user/bob")


def test_a_long_note_leaves_places_for_other_lines(monkeypatch):
    monkeypatch.setattr(aiming, "PLACES_MAX", 50)
    shapes = Shapes()
    shape(shapes, text="word " * 100)
    assert shape(shapes, key="user/ann") != shape(shapes, key="user/bob")


def test_a_note_that_is_not_unicode_has_a_rank():
    note = Shape("note", "{text}", "caf\udce9")
    assert due_aim(0).takes(note, [note])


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
