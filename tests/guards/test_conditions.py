"""Tests of how ``make guards`` finds conditions, and switches them off."""

import pytest

from tests.guards.conditions import find_conditions, with_switches

SOURCE = """
LIMIT = 1 if True else 2

def admit(name, size, given=None):
    # An empty name is nobody's.
    if not name or name == "ü":
        return "refused"
    is_large = size > LIMIT and size < 9
    if is_large:
        name += "!"  # noqa: X
    return given or name
"""


def admit_without(removed):
    def guard(number, replacement, value):
        return replacement if number == removed else value

    planted = with_switches(SOURCE, list(enumerate(find_conditions("it.py", SOURCE))))
    assert planted.count("\n") == SOURCE.count("\n")
    module = {"_guard": guard}
    exec(planted, module)
    return module["admit"]


@pytest.mark.long
def test_each_term_is_a_condition_and_has_the_comment_of_its_statement():
    found = [(each.name, each.comment) for each in find_conditions("it.py", SOURCE)]
    comment = "An empty name is nobody's."
    assert found == [
        ("it.py admit: not name or name == 'ü' -> False", comment),
        ("it.py admit: not name -> False", comment),
        ("it.py admit: name == 'ü' -> False", comment),
        ("it.py admit: size > LIMIT -> True", ""),
        ("it.py admit: size < 9 -> True", ""),
        ("it.py admit: is_large -> False", ""),
        ("it.py admit: is_large -> True", ""),
    ]


def test_a_switch_removes_its_own_condition_and_no_other():
    results = [[admit_without(number)(name, 0) for name in ("", "ü", "a")] for number in range(4)]
    assert results == [
        ["", "ü", "a"],
        ["", "refused", "a"],
        ["refused", "ü", "a"],
        ["refused", "refused", "a!"],
    ]
