"""Tag patterns at the edge of Go's syntax, which must select the same members as among agents."""

import pytest

from trio_gossip.services._serf.pattern_syntax import PatternError
from trio_gossip.services._serf.patterns import Budget, matches


@pytest.mark.parametrize("pattern", ["(?web", "w)eb"])
def test_a_stray_parenthesis_is_refused_wherever_it_stands(pattern):
    with pytest.raises(PatternError, match="parenthesis"):
        matches(pattern, "web", Budget())


def test_an_escaped_symbol_outside_ascii_is_refused():
    with pytest.raises(PatternError, match="escape sequence is unknown"):
        matches(r"5\€", "5€", Budget())


def test_counts_inside_an_unused_body_do_not_multiply_with_those_around_it():
    assert matches("((x{40}){0}){40}web", "web", Budget())


@pytest.mark.parametrize(
    ("pattern", "expected"),
    [("^x*web$", True), ("^x+web$", False), ("^we{1,}b$", True), ("^we{2,}b$", False)],
)
def test_an_unlimited_repetition_needs_exactly_its_least_count(pattern, expected):
    assert matches(pattern, "web", Budget()) is expected


@pytest.mark.long
def test_many_copies_of_a_long_class_exhaust_the_budget():
    with pytest.raises(PatternError, match="steps"):
        matches("[" + "w" * 100 + "]{1000}", "w", Budget())
